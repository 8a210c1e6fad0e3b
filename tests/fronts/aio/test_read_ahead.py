"""A reader in another thread takes a stream's backlog without a request for each message."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from math import inf

import pytest
import trio

from clusterkit import Config, GenServer, aio, stream
from clusterkit.aio import bridge
from clusterkit.bridge.read_ahead import MAX_BYTES
from clusterkit.bridge.requests import RunEagerly
from clusterkit.errors import BadMessage, StreamClosed, StreamTimeout
from clusterkit.runtime.streams.end import StreamEnd
from tests.fronts.aio.running import HERE, on_asyncio, until

pytestmark = pytest.mark.parametrize("at", ["foo", "bar"], ids=["local", "remote"])


class Source(GenServer):
    @stream
    async def numbers(self, count, pause=0):
        for number in range(count):
            yield number
        await trio.sleep(pause)

    @stream
    async def pages(self, count, size):
        page = bytes(size)
        for number in range(count):
            yield [number, page]


@pytest.fixture(autouse=True)
def long_bursts(monkeypatch):
    monkeypatch.setattr(bridge, "BURST_SECONDS", inf)


@asynccontextmanager
async def source(at, **config):
    """Yield a `Source` for asyncio and for threads, through a node in its own thread."""
    options = HERE | {"actors": {"source": Source}, "run_in": "thread"}
    options |= {"config": Config(**config)} if config else {}
    async with (
        aio.create_cluster("foo", **options) as node,
        aio.create_cluster("bar", **options) as peer,
    ):
        await node.meet(peer.address)
        yield [each.ref(Source, "source", at=at) for each in (node, node.blocking)]


def inflow_of(incoming):
    return incoming._handle.stream._end.inflow


@on_asyncio
async def test_a_backlog_takes_few_requests(at, monkeypatch):
    requests, begin = [], RunEagerly.begin
    monkeypatch.setattr(RunEagerly, "begin", lambda *a: requests.append(a) or begin(*a))

    def read_in_thread():
        with blocking.stream(Source.numbers, 300) as incoming:
            incoming.result()
            return list(incoming)

    async with source(at) as (ref, blocking):
        async with ref.stream(Source.numbers, 300) as incoming:
            await incoming.result()
            assert [number async for number in incoming] == list(range(300))
        assert await asyncio.to_thread(read_in_thread) == list(range(300))
    assert len(requests) < 20


@on_asyncio
async def test_only_what_was_read_leaves_the_streams_buffer(at):
    async with source(at) as (ref, _), ref.stream(Source.numbers, 50) as incoming:
        await incoming.result()
        assert [await anext(incoming) for _ in range(10)] == list(range(10))
        await until(lambda: len(inflow_of(incoming).chunks) == 40)
        assert await incoming.collect() == list(range(10, 50))


@pytest.mark.parametrize("size", [MAX_BYTES // 4, MAX_BYTES])
@on_asyncio
async def test_few_large_messages_are_decoded_ahead(at, size):
    async with (
        source(at, stream_bytes=2**23) as (ref, _),
        ref.stream(Source.pages, 12, size) as incoming,
    ):
        await incoming.result()
        assert await anext(incoming) == [0, bytes(size)]
        assert len(incoming._handle._ahead._messages) == (MAX_BYTES - 1) // size
        assert [number async for number, _ in incoming] == list(range(1, 12))


@on_asyncio
async def test_threads_that_share_a_stream_get_each_message_once(at):
    def read_together():
        with (
            blocking.stream(Source.numbers, 2000) as incoming,
            ThreadPoolExecutor(4) as pool,
        ):
            parts = [pool.submit(list, incoming) for _ in range(3)]
            parts.append(pool.submit(lambda: [*incoming.collect()]))
            return [part.result() for part in parts]

    async with source(at, stream_bytes=4096) as (_, blocking):
        parts = await asyncio.to_thread(read_together)
    assert all(part == sorted(part) for part in parts)
    assert sorted(number for part in parts for number in part) == list(range(2000))


@on_asyncio
async def test_a_message_fails_only_if_it_is_undecodable_in_its_turn(at, monkeypatch):
    unknown, value_of = {2, 4}, StreamEnd.value_of

    def decode(end, chunk):
        if (number := value_of(end, chunk)) in unknown:
            raise BadMessage("its class is not imported")
        return number

    monkeypatch.setattr(StreamEnd, "value_of", decode)
    async with source(at) as (ref, _), ref.stream(Source.numbers, 6) as incoming:
        await incoming.result()
        assert [await anext(incoming) for _ in range(2)] == [0, 1]
        unknown.remove(2)
        assert [await anext(incoming) for _ in range(2)] == [2, 3]
        with pytest.raises(BadMessage):
            await anext(incoming)
        assert [number async for number in incoming] == [5]


@on_asyncio
async def test_the_end_of_a_stream_drops_the_unread_messages(at):
    async with source(at) as (ref, _):
        async with ref.stream(Source.numbers, 5) as incoming:
            await incoming.result()
            assert await anext(incoming) == 0
        with pytest.raises(StreamClosed):
            await anext(incoming)

        async with ref.stream(Source.numbers, 5, 60) as incoming:
            await until(lambda: len(inflow_of(incoming).chunks) == 5)
            assert await anext(incoming) == 0
            incoming._handle.stream._end.idle_timeout = 0.01
            for wait in incoming.result, incoming.__anext__:
                with pytest.raises(StreamTimeout):
                    await wait()
