"""The class keywords `shutdown` and `stop_together` of a supervisor."""

from __future__ import annotations

from datetime import timedelta

import pytest
import trio

from clusterkit import GenServer, Supervisor, cast
from clusterkit.errors import ConfigError
from tests.promises import Promise
from tests.unit.nodes import alone, statistics_of, virtual


class Child(GenServer):
    def __init__(self, log, seconds):
        self.log, self.seconds = log, seconds

    async def init(self):
        await trio.sleep(0.01)
        self.log.append(f"+{self.name}")

    @cast
    async def hang(self):
        await trio.sleep(1000)

    @cast
    async def crash(self):
        self.seconds = 0
        raise ValueError("no")

    async def terminate(self, reason):
        await trio.sleep(self.seconds)
        self.log.append(f"-{self.name}")


class Pool(Supervisor):
    strategy = "one_for_all"

    def __init__(self, log, *seconds):
        self.log, self.seconds = log, seconds

    async def init(self):
        for number, seconds in enumerate(self.seconds):
            await self.start_child(f"c{number}", Child, self.log, seconds)


class Limited(Pool, shutdown=timedelta(seconds=5)):
    pass


class Together(Pool, stop_together=True):
    pass


class Both(Limited, stop_together=True):
    pass


async def time_of(work):
    began = trio.current_time()
    await work
    return pytest.approx(trio.current_time() - began, abs=0.3)


@Promise("supervisor-order")
@pytest.mark.parametrize(
    ("cls", "seconds", "ended"),
    [
        (Pool, 103, ["-c2", "-c1", "-c0"]),
        (Limited, 8, ["-c2", "-c0"]),
        (Together, 100, ["-c0", "-c2", "-c1"]),
        (Both, 5, ["-c0", "-c2"]),
    ],
)
@virtual
async def test_the_time_and_the_order_of_a_stop(cls, seconds, ended):
    log = []
    async with alone() as node:
        await node.start("pool", cls, log, 1, 100, 2)
        assert await time_of(node.stop("pool")) == seconds
    assert log[3:] == ended


@pytest.mark.parametrize("stopped", ["pool", "c0"])
@virtual
async def test_a_handler_that_hangs_leaves_time_for_terminate(stopped):
    log = []
    async with alone() as node:
        await node.start("pool", Limited, log, 0.5)
        await node.cast("c0", "hang")
        assert await time_of(node.stop(stopped)) == 4.5
    assert log == ["+c0", "-c0"]


@Promise("supervisor-order")
@pytest.mark.parametrize(
    ("cls", "seconds"), [(Pool, 20), (Limited, 10), (Together, 10), (Both, 5)]
)
@virtual
async def test_a_restart_ends_them_likewise_and_begins_them_in_order(cls, seconds):
    log = []
    async with alone() as node:
        await node.start("pool", cls, log, 100, 100, 100)
        await node.cast("c1", "crash")
        await trio.sleep(seconds - 0.5)
        assert log[3:] == ["-c1"]
        await trio.sleep(1)
        assert log[3:] == ["-c1", "+c0", "+c1", "+c2"]


@Promise("shutdown-loses-no-work")
@virtual
async def test_children_that_stop_together_all_finish_at_a_shutdown():
    log = []
    async with alone() as node:
        await node.start("pool", Together, log, *[5] * 20)
        assert await time_of(node.shutdown(timeout=10)) == 5
    assert len(log) == 40


@virtual
async def test_the_limit_covers_the_children_of_a_child():
    class Top(Supervisor, shutdown=5):
        async def init(self):
            await self.start_child("pool", Pool, [], 100, 100)

    async with alone() as node:
        await node.start("top", Top)
        with trio.fail_after(5.1):
            await node.stop("top")
        assert statistics_of(node, "c0") is None


@virtual
async def test_a_subclass_keeps_its_own_names_and_keywords():
    class Mixin:
        def __init_subclass__(cls, shutdown=None):
            cls.taken = shutdown

    class Own(Pool, Mixin, shutdown=1):
        stop_together = True

        def shutdown(self):
            raise AssertionError

    assert Own.taken == 1
    async with alone() as node:
        await node.start("pool", Own, [], 2, 2)
        assert await time_of(node.stop("pool")) == 4


@pytest.mark.parametrize(
    "keyword", [{"shutdown": 0}, {"shutdown": "5"}, {"stop_together": "no"}]
)
def test_a_wrong_value_is_refused(keyword):
    with pytest.raises(ConfigError, match=f"{next(iter(keyword))} of .*Wrong must be"):

        class Wrong(Supervisor, **keyword):
            pass
