"""A `start_child` that fails in a handler fails only that message."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Entity, GenServer, Supervisor, call, cast
from clusterkit.errors import RemoteFault
from tests.unit.nodes import alone, statistics_of, virtual


class Worker(GenServer):
    pass


class Unwilling(GenServer):
    async def init(self):
        raise OSError("no database")


MISTAKES = {
    "taken": ("NameTaken", ("old", Worker)),
    "bad name": ("ConfigError", ("a b", Worker)),
    "no actor": ("ConfigError", ("new", dict)),
    "entity": ("ConfigError", ("new", Entity)),
    "arguments": ("TypeError", ("new", Worker, 1)),
    "init": ("OSError", ("new", Unwilling)),
}


class Pool(Supervisor):
    strategy = "one_for_all"

    @call
    async def add(self, *args):
        await self.start_child(*args)

    @call(concurrent=True)
    async def add_beside(self, *args):
        await self.start_child(*args)

    @call
    async def add_in_group(self, *args):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.start_child, *args)

    @cast
    async def add_soon(self, *args):
        self.send_after(0, args)
        await self.start_child(*args)

    async def handle_info(self, message):
        await self.start_child(*message)

    @call
    async def add_and_crash(self, *args):
        try:
            await self.start_child(*args)
        finally:
            raise KeyError("the handler's own")


@pytest.mark.parametrize("mistake", MISTAKES)
@virtual
async def test_the_supervisor_and_its_children_go_on(mistake, caplog):
    error, args = MISTAKES[mistake]
    async with alone(actors={"pool": Pool}) as node:
        await node.call("pool", "add", "old", Worker)
        for event in ("add", "add_beside", "add_in_group"):
            with pytest.raises(RemoteFault, match=error):
                await node.call("pool", event, *args)
        await node.cast("pool", "add_soon", *args)
        await trio.sleep(0.1)
        await node.call("pool", "add", "new", Worker)
        assert [statistics_of(node, n).restarts for n in ("pool", "old")] == [0, 0]
    assert [r.event for r in caplog.records] == ["child_not_started"] * 5
    assert [r.levelname for r in caplog.records] == ["WARNING"] * 3 + ["ERROR"] * 2


@virtual
async def test_another_error_of_the_handler_is_still_a_crash():
    async with alone(actors={"pool": Pool}) as node:
        await node.call("pool", "add", "old", Worker)
        with pytest.raises(RemoteFault, match="KeyError"):
            await node.call("pool", "add_and_crash", "old", Worker)
        await trio.sleep(0.1)
        assert statistics_of(node, "old") is None
