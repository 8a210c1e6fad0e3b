"""Scans, channels and streams cross the bridge cheaply, and keep their order and limits."""

import asyncio
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, suppress
from contextvars import ContextVar
from math import inf

import pytest
import trio

from clusterkit import GenServer, aio, stream
from clusterkit.aio import bridge
from clusterkit.bridge.copies import Copier
from clusterkit.bridge.credit import MAX_AHEAD
from clusterkit.bridge.requests import RunAsync
from clusterkit.cluster.services import (
    batches,
    channel_members,
    channel_receivers,
    send_windows,
    subscriptions,
)
from clusterkit.errors import (
    ConfigError,
    DecodeError,
    EncodeError,
    NodeDown,
    StreamClosed,
)
from clusterkit.store.search.scan import LARGEST
from clusterkit.wire.stream_flow_control import CHUNK_COST
from tests.fronts.aio.running import HERE, in_thread_and_loop, on_asyncio, until

pytestmark = in_thread_and_loop


class Sink(GenServer):
    @stream
    async def collect(self, incoming):
        return [message async for message in incoming]

    @stream
    async def count(self, out, count):
        for number in range(count):
            await out.send(number)

    @stream
    async def ignore(self, incoming):
        await trio.sleep_forever()


@pytest.fixture(autouse=True)
def long_bursts(monkeypatch):
    """Let only their length end bursts, however busy the machine is."""
    monkeypatch.setattr(bridge, "BURST_SECONDS", inf)


def counted(monkeypatch, owner, name):
    """Return a list that gets the arguments of each call of a function."""
    calls, function = [], getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *a: calls.append(a) or function(*a))
    return calls


@asynccontextmanager
async def pair():
    """Yield a node, a reference to its peer's `Sink`, and what that peer gets on `news`."""
    got = []
    async with (
        aio.create_cluster("foo", **HERE) as node,
        aio.create_cluster("bar", actors={"sink": Sink}, **HERE) as peer,
    ):
        await peer.channels.join("news", lambda message: got.append(message.value))
        await node.meet(peer.address)
        while not await node.channels.members("news"):
            await asyncio.sleep(0.001)
        yield node, node.ref(Sink, "sink", at="bar"), got


@on_asyncio
async def test_a_forwarded_method_copies_only_its_data(monkeypatch):
    async with aio.create_cluster("foo", **HERE) as node:
        copies = counted(monkeypatch, Copier, "value")
        await node.state.set("sizes", [1])
        assert await node.state.value("foo", "sizes") == [1]
        assert [value for _, value in copies] == [[1]]


@on_asyncio
async def test_a_scan_takes_a_page_at_a_time(tmp_path, monkeypatch):
    values = {f"{n:02}": "x" * (LARGEST + 1) if n == 20 else [n] for n in range(40)}
    path = tmp_path / "store.db"
    async with aio.create_cluster("foo", store=str(path), **HERE) as node:
        table, passes = node.store.table("prices"), []
        await asyncio.gather(*map(table.set, values, values.values()))
        tasks = counted(monkeypatch, RunAsync, "begin")
        async for key, value in table.items():
            assert (len(passes), value) == (int(key), values[key])
            asyncio.get_running_loop().call_soon(passes.append, key)
        assert len(tasks) == 3  # the start, the large value, and the end

        items, got = table.items(), []
        while len(got) < len(values):
            read = asyncio.ensure_future(anext(items))
            await asyncio.sleep(0)
            read.cancel()
            with suppress(asyncio.CancelledError):
                got.append(await read)
            if read.cancelled():
                got.append(await anext(items))
        assert got == list(values.items())

        shared = node.blocking.store.table("prices").keys()
        with ThreadPoolExecutor(3) as pool:
            parts = [asyncio.wrap_future(pool.submit(list, shared)) for _ in range(3)]
            parts = await asyncio.gather(*parts)
        assert sorted(key for part in parts for key in part) == list(values)

        with closing(sqlite3.connect(path)) as database, database:
            database.execute("update ck_state set value = x'c1' where key = '02'")
        items = table.values()
        assert [await anext(items), await anext(items)] == [[0], [1]]
        with pytest.raises(DecodeError):
            await anext(items)
        assert await anext(items) == [3]


@on_asyncio
async def test_a_message_follows_each_join_and_leave(monkeypatch):
    got = []
    async with aio.create_cluster("foo", **HERE) as node:
        await node.channels.join("room.a", lambda m: got.append(("a", m.value)))
        await node.channels.send("room.a", 1)
        await node.channels.join("room.*", lambda m: got.append(("*", m.value)))
        await node.channels.send("room.a", 2)
        matched = [
            counted(monkeypatch, module, "matches")
            for module in (channel_members, channel_receivers)
        ]
        assert await node.channels.send("room.a", 0, to_self=False) == 0
        assert await node.channels.send("room.a", 3) == 1
        await until(lambda: len(got) == 5)
        assert not any(matched)
        await node.channels.leave("room.a")
        await node.channels.send("room.a", 4)
        await until(lambda: len(got) == 6)
    assert sorted(got) == [("*", 2), ("*", 3), ("*", 4), ("a", 1), ("a", 2), ("a", 3)]


@on_asyncio
async def test_sends_keep_their_order_and_values_and_need_no_tasks(monkeypatch):
    async with pair() as (node, _, got):
        await node.channels.send("news", [0])
        tasks, value = counted(monkeypatch, RunAsync, "begin"), [0]
        for value[0] in range(1, 200):
            assert await node.channels.send("news", value, keep=value == [100]) == 1
        assert 1 <= len(tasks) < 20
        with pytest.raises(EncodeError):
            await node.channels.send("news", object())
        for name in "no news", ["news"]:
            with pytest.raises(ConfigError):
                await node.channels.send(name, 0)

        def send_from_thread():
            for value[0] in range(200, 300):
                assert node.blocking.channels.send("news", value) == 1

        await asyncio.to_thread(send_from_thread)
        await until(lambda: len(got) == 300)
    assert got == [[number] for number in range(300)]


@on_asyncio
async def test_a_shutdown_delivers_a_burst():
    async with pair() as (node, _, got):
        for number in range(100):
            await node.channels.send("news", number)
        await node.shutdown()
        await until(lambda: len(got) == 100)
    assert got == list(range(100))
    with pytest.raises(NodeDown):
        await node.channels.send("news", 0)


@on_asyncio
async def test_a_handler_that_lags_slows_its_sender(monkeypatch):
    monkeypatch.setattr(subscriptions, "MAX_LAG", 5)
    async with aio.create_cluster("foo", **HERE) as node:
        released = asyncio.Event()
        await node.channels.join("news", lambda _: released.wait())
        while (await node.channels.statistics()).waiting < 6:
            await node.channels.send("news", 0)
        tasks = counted(monkeypatch, RunAsync, "begin")
        for number in range(10):
            await node.channels.send("news", number)
        assert len(tasks) == 10
        released.set()


@pytest.mark.parametrize("why", ["slow handler", "client"])
@on_asyncio
async def test_a_member_that_may_lag_slows_its_sender(why, monkeypatch):
    monkeypatch.setattr(subscriptions, "MAX_LAG", 8)
    monkeypatch.setattr(send_windows, "MAX_LAG", 8)
    monkeypatch.setattr(send_windows, "WINDOW", 16)
    released, got = asyncio.Event(), []

    async def note(message):
        if why == "slow handler":
            await released.wait()
        got.append(message.value)

    async def tasks_for(count):
        before = len(tasks)
        for number in range(count):
            await node.channels.send("news", number)
        return len(tasks) - before

    async with (
        aio.create_cluster("foo", **HERE) as node,
        aio.create_cluster("bar", **HERE) as peer,
        aio.create_client("web", nodes=[peer.address], cookie=HERE["cookie"]) as client,
    ):
        await (client if why == "client" else peer).channels.join("news", note)
        await node.meet(peer.address)
        while not await node.channels.members("news"):
            await asyncio.sleep(0.001)
        tasks = counted(monkeypatch, RunAsync, "begin")
        await tasks_for(MAX_AHEAD + 40)
        assert await tasks_for(20) == 20
        released.set()
        await until(lambda: len(got) == MAX_AHEAD + 60)
        async with asyncio.timeout(30):
            while why != "client" and await tasks_for(1):
                await asyncio.sleep(0.001)


@pytest.mark.parametrize("front", ["aio", "blocking"])
@on_asyncio
async def test_a_backlog_crosses_to_another_thread_in_batches(
    front, monkeypatch, caplog
):
    monkeypatch.setattr(batches, "SLICE_SECONDS", inf)
    crossings = counted(monkeypatch, batches.BatchSubscription, "_handle")
    got, user, released = [], ContextVar("user", default=None), asyncio.Event()
    loop = asyncio.get_running_loop()

    async def on_asyncio(message):
        await released.wait()
        if note(message):
            got.append(await node.channels.leave("news.*"))

    def in_thread(message):
        asyncio.run_coroutine_threadsafe(released.wait(), loop).result()
        if note(message):
            got.append(node.blocking.channels.leave("news.*"))

    def note(message):
        got.append((message.value, user.get()))
        user.set("ann")
        if message.value == 5:
            raise ValueError("no")
        return message.value == 20

    async with aio.create_cluster("foo", **HERE) as node:
        if front == "aio":
            await node.channels.join("news.*", on_asyncio)
        else:
            await asyncio.to_thread(node.blocking.channels.join, "news.*", in_thread)
        for number in range(30):
            await node.channels.send(f"news.{number}", number)
        await node.channels.statistics()  # behind the sends
        released.set()
        await until(lambda: True in got)
    assert got == [*((number, None) for number in range(21)), True]
    assert "channel=news.5 " in caplog.text
    assert len(crossings) <= 3


@on_asyncio
async def test_a_task_that_computes_between_its_messages_yields_at_each(monkeypatch):
    monkeypatch.setattr(bridge, "BURST_SECONDS", 0)
    async with pair() as (node, sink, _), sink.stream(Sink.collect) as out:
        for send in [out.send, lambda value: node.channels.send("news", value)] * 3:
            passes = []
            asyncio.get_running_loop().call_soon(passes.append, 1)
            await send(0)
            assert passes


@on_asyncio
async def test_a_streams_messages_keep_their_order_and_need_no_tasks(monkeypatch):
    async with pair() as (_, sink, _):
        tasks, value = counted(monkeypatch, RunAsync, "begin"), [0]
        async with sink.stream(Sink.collect) as out:
            for value[0] in range(200):
                await out.send(value)
            with pytest.raises(EncodeError):
                await out.send(object())
            out.end()
            with pytest.raises((RuntimeError, StreamClosed)):
                await out.send(0)
            assert await out.result() == [[number] for number in range(200)]
        async with sink.stream(Sink.count, 200) as incoming:
            await incoming.result()
            assert [number async for number in incoming] == list(range(200))
        assert len(tasks) < 30


@on_asyncio
async def test_a_burst_stays_within_the_streams_credit():
    async with pair() as (_, sink, _), sink.stream(Sink.ignore) as out:
        await out.send(b"x")
        outflow, piece = out._handle.stream._end.outflow, bytes(30_000)
        pieces = -(-outflow.credit // (len(piece) + CHUNK_COST))
        assert pieces < MAX_AHEAD
        sent = 0

        async def send():
            nonlocal sent
            while True:
                await out.send(piece)
                sent += 1

        sending = asyncio.ensure_future(send())
        await until(out._handle.stream._end._turn.locked)
        await until(lambda: outflow.credit <= 0 and sent >= pieces)
        sending.cancel()
        await asyncio.wait([sending])
        assert sent == pieces
