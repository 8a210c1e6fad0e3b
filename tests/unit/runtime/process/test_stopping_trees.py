"""Children of supervisors have as much time for `terminate` as other actors."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, Supervisor, cast
from clusterkit.runtime.shutdown.timetable import MAIN_SHARE
from tests.promises import Promise
from tests.unit.nodes import alone, virtual
from tests.waiting import until


class Writer(GenServer):
    def __init__(self, ended, seconds=0.1):
        self.ended, self.seconds = ended, seconds

    @cast
    async def work(self, seconds):
        await trio.sleep(seconds)

    @cast
    async def crash(self):
        raise ValueError("no")

    @cast
    async def shut_down(self):
        await self.node.shutdown()

    @cast
    async def leave(self, seconds):
        await trio.sleep(seconds)
        self.restart = "temporary"
        self.exit()

    async def terminate(self, reason):
        await trio.sleep(self.seconds)
        self.ended.append(self.name)


class Tree(Writer, Supervisor):
    """Starts a `Writer` for each name of a layout, and a `Tree` for each dict."""

    strategy = "one_for_all"

    def __init__(self, ended, layout):
        super().__init__(ended, 0.01)
        self.layout = layout

    async def init(self):
        for name, below in self.layout.items():
            server = Tree if isinstance(below, dict) else Writer
            await self.start_child(name, server, self.ended, below)


def writers(n, prefix="w", seconds=0.1):
    return {f"{prefix}{i}": seconds for i in range(n)}


def in_order(layout):
    """Return the names of a layout in the order in which they end."""
    names = []
    for name, below in reversed(layout.items()):
        names += [*(in_order(below) if isinstance(below, dict) else ()), name]
    return names


FLAT = writers(200)
NESTED = {"old": writers(70, "a"), "mid": {"low": writers(70, "b"), **writers(60)}}
SMALL = {"db": 0.1, "mid": {"writer": 0.1, "web": 0.1, "api": 0.1}, "last": 0.1}


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("layout", [FLAT, NESTED], ids=["flat", "nested"])
@virtual
async def test_all_of_many_children_finish_at_a_shutdown(layout):
    ended = []
    async with alone() as node:
        await node.start("top", Tree, ended, layout)
    assert sorted(ended) == sorted(in_order({"top": layout}))
    assert ended[-1] == "top"


@Promise("supervisor-order")
@virtual
async def test_children_that_have_the_time_end_one_after_the_other():
    ended, layout = [], {"db": 0.01, "mid": writers(10, seconds=0.5)}
    async with alone() as node:
        await node.start("top", Tree, ended, layout)
    assert ended == in_order({"top": layout})


@Promise("shutdown-loses-no-work")
@pytest.mark.parametrize("busy", [["web"], ["web", "api", "last"], ["mid"], ["top"]])
@pytest.mark.parametrize("is_stopping", [False, True])
@virtual
async def test_a_busy_actor_leaves_time_for_the_others(busy, is_stopping):
    ended = []
    async with alone() as node:
        await node.start("top", Tree, ended, SMALL)
        for name in busy:
            await node.cast(name, "work", 60)
        if is_stopping:
            with trio.move_on_after(1):
                await node.stop("top")
    assert set(ended) >= set(in_order({"top": SMALL})) - set(busy)
    assert ended.index("writer") < ended.index("db")


@Promise("shutdown-loses-no-work")
@virtual
async def test_a_child_is_not_cancelled_early_if_no_terminate_waits_for_it():
    class Plain(Supervisor):
        async def init(self):
            await self.start_child("slow", Writer, ended, 10 * MAIN_SHARE - 0.1)

    ended = []
    async with alone(actors={"top": Plain}):
        pass
    assert ended == ["slow"]


@virtual
async def test_the_others_end_when_a_child_shuts_the_node_down():
    ended = []
    async with alone() as node:
        await node.start("top", Tree, ended, SMALL)
        await node.cast("web", "shut_down")
        await trio.sleep(1)
        assert ended[:4] == ["last", "api", "writer", "db"]


@virtual
async def test_an_actor_that_ends_before_its_turn_holds_up_no_shutdown():
    ended = []
    async with alone() as node:
        await node.start("early", Writer, ended)
        await node.start("top", Tree, ended, {"gone": 0.1, "slow": 1})
        await node.cast("early", "leave", 0.1)
        await node.cast("gone", "leave", 0.1)
        began = trio.current_time()
    assert len(ended) == 4
    assert trio.current_time() - began < 2


@Promise("supervisor-order")
@pytest.mark.parametrize("crashes", ["top", "first"])
@pytest.mark.parametrize("busy", [None, "w100", "mid"])
@virtual
async def test_all_children_finish_before_a_restart(crashes, busy):
    ended, layout = [], {"first": 0.1, "slow": 3, "mid": writers(120)}
    async with alone() as node:
        await node.start("top", Tree, ended, layout)
        if busy:
            await node.cast(busy, "work", 600)
        await node.cast(crashes, "crash")
        await trio.sleep(20)
        assert await until(lambda: node._runtime.registry.get("w119") is not None)
        assert sorted({*ended} - {"top"}) == sorted(in_order(layout))


@Promise("supervisor-order")
@virtual
async def test_a_stop_waits_for_all_children():
    ended = []
    async with alone() as node:
        await node.start("top", Tree, ended, NESTED)
        await node.cast("w30", "work", 60)
        await node.stop("top")
        assert ended == in_order({"top": NESTED})
