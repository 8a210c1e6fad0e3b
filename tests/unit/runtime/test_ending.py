"""New actors while the node ends: only as far as others need them to finish."""

import logging

import pytest
import trio

from clusterkit import GenServer, call
from clusterkit.errors import NodeDown
from tests.promises import Promise
from tests.unit.nodes import alone, virtual


class Child(GenServer):
    def __init__(self, log=None):
        self.log = [] if log is None else log

    async def init(self):
        self.log.append(f"{self.name} begins")

    async def terminate(self, reason):
        self.log.append(f"{self.name} ends")

    @call
    async def ping(self):
        return "pong"


class Parent(Child):
    child = "child"

    async def init(self):
        await super().init()
        await self.begin()

    async def begin(self):
        child = await self.node.start(self.child, Child, self.log)
        self.monitor(str(child))

    async def handle_info(self, message):
        await self.begin()


class Anonymous(Parent):
    child = None


@pytest.mark.parametrize("kind", [Parent, Anonymous])
@virtual
async def test_a_parent_does_not_revive_its_child_when_the_node_ends(kind, caplog):
    caplog.set_level(logging.INFO, "clusterkit")
    log = []
    async with alone() as node:
        await node.start("parent", kind, log)
        child = log[-1].split()[0]
    begun = ["parent begins", f"{child} begins"]
    assert log == [*begun, f"{child} ends", "parent ends"]
    assert "start_refused actor=parent" in caplog.text
    assert "actor_crashed" not in caplog.text


@virtual
async def test_a_parent_revives_its_child_while_the_node_runs():
    log = []
    async with alone() as node:
        await node.start("parent", Parent, log)
        await node.stop("child")
        await trio.testing.wait_all_tasks_blocked()
        assert log[1:] == ["child begins", "child ends", "child begins"]


@virtual
async def test_others_cannot_start_actors_while_the_node_ends():
    class Slow(Child):
        async def terminate(self, reason):
            ending.set()
            await trio.sleep(1)

    ending = trio.Event()
    async with alone() as node, trio.open_nursery() as nursery:
        await node.start("slow", Slow)
        nursery.start_soon(node.shutdown)
        await ending.wait()
        with pytest.raises(NodeDown, match="this node is ending") as raised:
            await node.start("new", Child)
        assert raised.value.outcome == "not sent"


@Promise("shutdown-loses-no-work")
@virtual
async def test_a_handler_can_finish_with_a_new_actor_while_the_node_ends():
    class Works(Child):
        @call
        async def work(self):
            working.set()
            await trio.sleep(1)
            helper = await self.node.start("helper", Child)
            return await helper.call(Child.ping)

    working, answers = trio.Event(), []

    async def ask(node):
        answers.append(await node.call("works", "work"))

    async with alone() as node, trio.open_nursery() as nursery:
        await node.start("works", Works)
        nursery.start_soon(ask, node)
        await working.wait()
        await node.shutdown()
    assert answers == ["pong"]


@virtual
async def test_successors_do_not_keep_the_node_from_ending():
    begun = []

    class Successor(GenServer):
        async def terminate(self, reason):
            begun.append(self.name)
            await self.node.start(None, Successor)

    async with alone() as node:
        await node.start("first", Successor)
        began = trio.current_time()
        await node.shutdown()
        assert trio.current_time() - began < 1
    assert len(begun) == 2
