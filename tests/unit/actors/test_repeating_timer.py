"""`run_every` in a named actor: the times of its ticks, their end, and wrong uses."""

from __future__ import annotations

from datetime import timedelta
from functools import partial
from math import inf

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import ConfigError, Rejected, RemoteFault
from tests.promises import Promise
from tests.unit.nodes import alone, virtual


class Poller(GenServer):
    def __init__(self, ticks, errors=(), ending=0):
        self.ticks, self.errors, self.ending = ticks, list(errors), ending

    async def init(self):
        self.run_every(timedelta(seconds=1), self.poll)

    async def poll(self):
        self.ticks.append(trio.current_time())
        if self.errors:
            raise self.errors.pop()
        await trio.sleep(0.3)

    @call
    async def work(self, seconds):
        await trio.sleep(seconds)

    @call
    def tick_more(self):
        self.run_every(1, self.poll)

    @cast
    def fail(self):
        raise OSError("on purpose")

    @cast(concurrent=True)
    async def fetch(self):
        pass

    async def terminate(self, reason):
        await trio.sleep(self.ending)


async def ticks_until(ticks, began, end):
    await trio.sleep(began + end - trio.current_time())
    return [round(at - began, 2) for at in ticks]


@Promise("ticks-keep-time")
@virtual
async def test_ticks_neither_drift_nor_pile_up():
    async with alone() as node:
        ticks = []
        poller = await node.start("poller", Poller, ticks)
        began = trio.current_time()
        assert await ticks_until(ticks, began, 3.5) == [1, 2, 3]
        await poller.call(Poller.work, 4)
        assert await ticks_until(ticks, began, 9.5) == [1, 2, 3, 7.5, 8, 9]


@Promise("ticks-keep-time")
@pytest.mark.parametrize("ending", [0, 2])
@virtual
async def test_the_timer_ends_with_its_instance(ending):
    async with alone() as node:
        ticks = []
        poller = await node.start("poller", Poller, ticks, ending=ending)
        began = trio.current_time()
        await trio.sleep(1.5)
        await poller.cast(Poller.fail)
        expected = [1, 2.5 + ending, 3.5 + ending]
        assert await ticks_until(ticks, began, 4 + ending) == expected
        await node.stop("poller")
        assert await ticks_until(ticks, began, 20) == expected


@virtual
async def test_the_ticks_go_on_after_a_rejection(caplog):
    async with alone() as node:
        ticks = []
        await node.start("poller", Poller, ticks, [Rejected("not now")])
        assert await ticks_until(ticks, trio.current_time(), 3.5) == [1, 2, 3]
    assert "cast=poll " in caplog.text


@virtual
async def test_the_log_names_the_tick_that_has_crashed(caplog):
    async with alone() as node:
        await node.start("poller", Poller, [], [OSError("on purpose")])
        await trio.sleep(1.5)
    assert "handler=poll\n" in caplog.text


@virtual
async def test_a_tick_can_be_any_function_without_arguments():
    class Sweeper(GenServer):
        async def init(self):
            self.run_every(2, partial(seen.append, "partial"))
            self.run_every(3, self.sweep)
            self.run_every(4, stale.clear)

        @cast
        def sweep(self, what="cast"):
            seen.append(what)

    async with alone() as node:
        seen, stale = [], {"old": 1}
        await node.start("sweeper", Sweeper)
        await trio.sleep(5)
        assert (seen, stale) == (["partial", "cast", "partial"], {})


@virtual
async def test_a_handler_cannot_set_the_timer():
    async with alone() as node:
        poller = await node.start("poller", Poller, [])
        with pytest.raises(RemoteFault, match="call run_every in init"):
            await poller.call(Poller.tick_more)


@pytest.mark.parametrize(
    ("seconds", "name", "remedy"),
    [
        (0, "poll", "seconds above 0"),
        (inf, "poll", "seconds above 0"),
        (1, "name", r"write self.run_every\(1, self.tick\)"),
        (1, "work", "missing a required argument: 'seconds'"),
        (1, "fetch", "an unmarked method that casts to that handler"),
    ],
)
@virtual
async def test_a_wrong_argument_fails_the_start(seconds, name, remedy):
    class Wrong(Poller):
        async def init(self):
            self.run_every(seconds, getattr(self, name))

    async with alone() as node:
        with pytest.raises(ConfigError, match=remedy):
            await node.start("wrong", Wrong, [])


@virtual
async def test_a_handler_may_have_the_name_run_every():
    class Scheduler(GenServer):
        @call
        def run_every(self, seconds, job):
            return f"{job} every {seconds}"

    async with alone() as node:
        scheduler = await node.start("scheduler", Scheduler)
        assert await scheduler.call(Scheduler.run_every, 5, "mail") == "mail every 5"
