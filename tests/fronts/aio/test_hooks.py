"""Channel handlers, hooks and events, on asyncio and in threads."""

from __future__ import annotations

import asyncio

import pytest

from clusterkit import aio, blocking, cast
from clusterkit.events import ServiceUp, StateUpdated

from .running import COOKIE, HERE, Store, in_thread_and_loop, on_asyncio, until


@in_thread_and_loop
@pytest.mark.parametrize("is_client", [False, True])
@on_asyncio
async def test_leave_cancels_a_handler_unless_it_is_the_caller(is_client):
    steps = asyncio.Queue()

    async def handle(message):
        await steps.put(message.value and await channels.leave("x"))
        try:
            await (channels.send("y", 1) if message.value else asyncio.Future())
        except asyncio.CancelledError:
            await steps.put("cancelled")
            raise
        await steps.put("done")

    async with (
        aio.create_cluster("a", **HERE) as node,
        aio.create_client("web", nodes=[node.address], cookie=COOKIE) as client,
    ):
        channels = (client if is_client else node).channels
        for leaves, end in ((True, "done"), (False, "cancelled")):
            await channels.join("x", handle)
            await channels.send("x", leaves)
            assert await steps.get() is leaves
            assert await channels.leave("x") is not leaves
            assert await steps.get() == end


@in_thread_and_loop
@pytest.mark.parametrize("is_client", [False, True])
@on_asyncio
async def test_the_end_of_the_block_waits_for_queued_messages(is_client):
    began, handled = [], []

    async def handle(message):
        began.append(message.value)
        await asyncio.sleep(0.05)
        handled.append(await channels.send("y", 1))

    async with (
        aio.create_cluster("a", **HERE) as node,
        aio.create_client("web", nodes=[node.address], cookie=COOKIE) as client,
    ):
        channels = (client if is_client else node).channels
        await channels.join("x", handle)
        await channels.send("x", 1)
        await until(lambda: began)
    assert handled == [0]


@on_asyncio
async def test_the_methods_of_a_crashed_instance_are_not_called(tmp_path):
    instances, calls = [], []

    class Owner(aio.GenServer):
        async def init(self):
            await self.node.channels.join("x", self.hook)
            await self.node.services.setup("db", self.hook)
            await self.node.gossip.on_process(self.hook)
            await self.node.once("job", self.hook, every="@yearly")
            instances.append(self)

        @cast(concurrent=True)
        async def hook(self, *_):
            calls.append(self)

        @cast
        async def crash(self):
            raise ValueError("no")

    options = {"actors": {"owner": Owner}, "store": tmp_path / "app.db"}
    async with aio.create_cluster("a", **HERE, **options) as node:
        await node.cast("owner", "crash")
        await until(lambda: len(instances) == 2)
        await node.channels.send("x", 1)
        await node.services.advertise("db")
        await node.gossip.update(node.address, 7)
        await until(lambda: len(calls) >= 3)
        assert calls == [instances[1]] * 3


@on_asyncio
async def test_each_reader_gets_its_own_value():
    seen = []
    async with (
        aio.create_cluster("a", **HERE) as node,
        node.events(ServiceUp, StateUpdated) as first,
        node.events(ServiceUp, StateUpdated) as second,
    ):
        await node.state.set("key", [1])
        for _ in range(2):
            await node.services.setup("db", lambda s: seen.append(s.info.pop()))
        await node.services.advertise("db", [1])
        for events in (first, second):
            seen.append((await anext(events)).value.pop())
            await anext(events)  # the key of the announcement
            seen.append((await anext(events)).info.pop())
            seen.append((await node.services.ready())["db"][0].info.pop())
            seen.append((await node.services.all("db"))[0].info.pop())
            seen.append((await node.state.get("key")).pop())
    assert seen == [1] * 12


@on_asyncio
async def test_events_outside_their_block_name_the_remedy():
    async with aio.create_cluster("a", **HERE) as node:
        with pytest.raises(RuntimeError, match=": async with node"):
            await anext(node.events())


def test_blocking_events_outside_their_block_name_the_remedy():
    with (
        blocking.create_cluster("a", **HERE) as node,
        pytest.raises(RuntimeError, match=": with node"),
    ):
        next(node.events())


@on_asyncio
async def test_a_stream_outside_its_block_names_the_remedy():
    async with aio.create_cluster("a", **HERE, actors={"store": Store}) as node:
        with pytest.raises(RuntimeError, match="its `async with` block"):
            await anext(node.stream("store", "double"))
