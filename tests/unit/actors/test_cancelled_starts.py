"""A start that was cancelled frees its name, and those of its children."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, Supervisor, call
from clusterkit.errors import ActorDown, NameTaken
from tests.unit.nodes import alone, statistics_of, virtual


class Database(GenServer):
    def __init__(self, log, label, opens=0, closes=0):
        self.log, self.label, self.opens, self.closes = log, label, opens, closes

    async def init(self):
        self.log.append(f"+{self.label}")
        await trio.sleep(self.opens)

    @call
    async def ask(self, seconds=0):
        await trio.sleep(seconds)
        return self.label

    async def terminate(self, reason):
        await trio.sleep(self.closes)
        self.log.append(f"-{self.label}")


@virtual
async def test_a_quick_cleanup_comes_before_the_retry():
    log = []
    async with alone() as node:
        with trio.move_on_after(1):
            await node.start("db", Database, log, "old", 60, 0.01)
        await node.start("db", Database, log, "new")
        assert log == ["+old", "-old", "+new"]
        with pytest.raises(NameTaken):
            await node.start("db", Database, log, "third")


@virtual
async def test_a_slow_cleanup_neither_delays_nor_disturbs_the_retry():
    log = []

    async def ask_the_old_one():
        await trio.sleep(0.5)
        with pytest.raises(ActorDown):
            await node.call("db", "ask")

    async with alone() as node, trio.open_nursery() as nursery:
        nursery.start_soon(ask_the_old_one)
        with trio.move_on_after(1):
            await node.start("db", Database, log, "old", 60, 3)
        with trio.fail_after(0.2):
            await node.start("db", Database, log, "new")
        assert await node.call("db", "ask", 4) == "new"
        assert log == ["+old", "+new", "-old"]
        assert await node.call("db", "ask") == "new"


@pytest.mark.parametrize("closes", [0, 3])
@virtual
async def test_the_children_of_a_cancelled_supervisor_free_their_names(closes):
    log = []

    class Shop(Supervisor):
        def __init__(self, label, seconds):
            self.label, self.seconds = label, seconds

        async def init(self):
            await self.start_child("db", Database, log, self.label, 0, closes)
            await self.start_child("web", Database, [], "web", self.seconds, closes)

    async with alone() as node:
        with trio.move_on_after(1):
            await node.start("shop", Shop, "old", 60)
        with trio.fail_after(0.5):
            await node.start("shop", Shop, "new", 0)
        await trio.sleep(10)
        assert sorted(log) == ["+new", "+old", "-old"]
        assert await node.call("db", "ask") == "new"
        assert statistics_of(node, "db").supervisor == "shop"


@pytest.mark.parametrize("order", ["one_for_one", "rest_for_one"])
@virtual
async def test_a_supervisor_retries_a_child(order):
    class Shop(Supervisor):
        strategy = order

        async def init(self):
            with trio.move_on_after(1):
                await self.start_child("db", Database, [], "old", 60, 3)
            await self.start_child("db", Database, [], "new")

    async with alone() as node:
        with trio.fail_after(1.5):
            await node.start("shop", Shop)
        assert await node.call("db", "ask", 4) == "new"
