"""What the type checker knows of the fronts for asyncio and threads; never run.

Each expected error is marked; `warn_unused_ignores` makes a missing one fail.
"""

from __future__ import annotations

from typing import Any, assert_type

from clusterkit import (
    ActorRef,
    Answer,
    GenServer,
    Grant,
    NodeInfo,
    aio,
    blocking,
    call,
    cast,
)
from clusterkit.cluster.membership.members import Member
from clusterkit.events import EventsLost, LinkUp


class Counter(GenServer):
    def __init__(self, start: int = 0) -> None:
        self.value = start

    @call
    async def add(self, n: int) -> int:
        return n


class Viewer(GenServer):
    async def init(self) -> None:
        self.node.channels.subscribe("positions.*", self.moved, kept=True)
        assert_type(self.node.channels.unsubscribe("positions.*", self.moved), bool)
        self.node.channels.subscribe("positions.*", "moved")  # type: ignore[arg-type]

    @cast
    def moved(self, position: int, channel: str) -> None: ...


class AioViewer(aio.GenServer):
    async def init(self) -> None:
        channels = self.node.channels
        await channels.subscribe("positions.*", self.moved, kept=True)
        assert_type(await channels.unsubscribe("positions.*", self.moved), bool)

    @cast
    async def moved(self, position: int) -> None: ...


async def on_asyncio() -> None:
    async with aio.create_cluster("a", port=0, rfactor=1) as node:
        counter = node.ref(Counter, "counter", at="hub")
        assert_type(counter, ActorRef[Counter])
        assert_type(await counter.call(Counter.add, 5), int)
        assert_type(await node.start("c", Counter, start=1), ActorRef[Counter])
        assert_type(await node.owner("key"), NodeInfo)
        assert_type(await node.members.all(), tuple[Member, ...])
        assert_type(await node.meet("b@localhost:1", timeout=1.0), bool)
        assert_type(await node.multi_call(None, "c", Counter.add, 1), list[Answer[int]])
        assert_type(node.name, str)
        assert_type(await node.store.table("t").count(), int)
        assert_type(await node.channels.leave("news"), bool)
        assert_type(await aio.AioNode.owner(node, "key"), NodeInfo)
        async with node.lock("x") as grant:
            assert_type(grant, Grant)
        async with node.events(LinkUp) as events:
            async for event in events:
                assert_type(event, LinkUp | EventsLost)
        await node.meet("b@localhost:1", timeout="1")  # type: ignore[arg-type]
        await node.start("c", Counter, stat=1)  # type: ignore[call-overload]
        await node.members.state()  # type: ignore[call-arg]
    aio.create_cluster("a", prt=0)  # type: ignore[call-arg]
    async with aio.create_client("web", nodes=["hub@localhost:1"]) as client:
        counter = client.ref(Counter, "counter")
        assert_type(await counter.call(Counter.add, 5), int)
        assert_type(await client.owner("key"), NodeInfo)
        assert_type(client.connected_to, str | None)
    aio.create_client("web")  # type: ignore[call-arg]


def in_threads() -> None:
    with blocking.create_cluster("a", port=0) as node:
        counter = node.ref(Counter, "counter", at="hub")
        assert_type(counter.call(Counter.add, 5), int)
        assert_type(node.start("c", Counter, start=1).call(Counter.add, 5), int)
        assert_type(node.owner("key"), NodeInfo)
        assert_type(node.members.all(), tuple[Member, ...])
        assert_type(node.multi_call(None, "c", Counter.add, 1), list[Answer[int]])
        assert_type(node.call("c", "add", 1), Any)
        assert_type(node.meet("b@localhost:1", timeout=1.0), bool)
        assert_type(node.store.table("t").count(), int)
        assert_type(blocking.BlockingNode.owner(node, "key"), NodeInfo)
        with node.lock("x") as grant:
            assert_type(grant, Grant)
        node.meet("b@localhost:1", timeout="1")  # type: ignore[arg-type]
        counter.call(Counter.add, "5")  # type: ignore[arg-type]
        node.members.state()  # type: ignore[call-arg]
    process = blocking.process_node("web-{pid}", port=0)
    assert_type(process.ref(Counter, "c").call(Counter.add, 1), int)
    client = blocking.process_client("web-{pid}", nodes=["hub@localhost:1"])
    assert_type(client.ref(Counter, "c").call(Counter.add, 1), int)
    assert_type(client.owner("key"), NodeInfo)
    blocking.create_client("web", port=0)  # type: ignore[call-arg]
