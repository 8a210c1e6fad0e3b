"""What users of other systems have reported of streams and middleware, on real nodes."""

import asyncio
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from itertools import count

import pytest

from clusterkit import Middleware, aio, call, stream
from clusterkit.errors import RemoteFault
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio, until

user = ContextVar("user", default="")

pytestmark = pytest.mark.parametrize("where", ["thread", "loop"])


class Source(aio.GenServer):
    def __init__(self, ended):
        self.ended = ended

    @stream
    async def endless(self):
        token = user.set("handler")
        try:
            async with asyncio.timeout(60), asyncio.TaskGroup() as group:
                group.create_task(asyncio.Event().wait())
                for number in count():
                    yield [number, "x" * 50_000]
        finally:
            await asyncio.sleep(0)
            user.reset(token)
            self.ended.append("endless")

    @stream
    def numbers(self, n):
        yield from range(n)

    @stream
    async def users(self):
        for _ in range(3):
            await asyncio.sleep(0)
            yield user.get()

    @stream
    async def crash(self, incoming):
        raise ValueError(await anext(incoming))

    @call
    async def become(self, name):
        before = user.get()
        user.set(name)
        return before

    @call
    def first(self, items):
        return next(iter(items))


class Users(Middleware):
    def __init__(self):
        self.after, self.errors = [], []

    def outgoing(self, message):
        message.metadata["user"] = user.get()
        token = user.set("sending")
        try:
            yield
        except Exception as error:
            self.errors.append(error)
        finally:
            user.reset(token)

    def incoming(self, message):
        token = user.set(message.metadata["user"])
        try:
            yield
        finally:
            self.after.append(user.get())
            user.reset(token)


@asynccontextmanager
async def served(where, *middleware):
    """Yield a client's reference to a `Source`, and the list of its ended handlers."""
    ended = []
    async with aio.create_cluster(
        "a", **HERE, run_in="loop", middleware=middleware
    ) as node:
        await node.start("source", Source(ended))
        async with aio.create_client(
            "c", nodes=[node.info], cookie=COOKIE, run_in=where, middleware=middleware
        ) as client:
            yield client.ref(Source, "source", at="a"), ended


async def polled(items, passes):
    """Read all items, and begin each second read right after cancelling one."""
    got = []
    with suppress(StopAsyncIteration):
        while True:
            poll = asyncio.ensure_future(anext(items))
            for _ in range(passes):
                await asyncio.sleep(0)
            got.append(await (anext(items) if poll.cancel() else poll))
    return got


async def relay(source):
    async with source.stream(Source.endless) as incoming:
        async for message in incoming:
            yield message


@on_asyncio
async def test_a_dropped_reader_ends_the_generator_in_its_own_context(where, caplog):
    """github.com/grpc/grpc/issues/22874 and github.com/grpc/grpc/pull/42295"""
    async with served(where, Users()) as (source, ended):
        async for _ in relay(source):
            break
        await until(lambda: ended)
        assert await source.call(Source.first, [1]) == 1
    assert not [r for r in caplog.records if r.levelname == "ERROR"]


@on_asyncio
async def test_a_crash_reaches_the_task_that_sends(where, caplog):
    """github.com/grpc/grpc/issues/29518"""

    async def upload(out):
        while True:
            await out.send("x" * 1000)

    async with served(where) as (source, _), source.stream(Source.crash) as out:
        errors = await asyncio.gather(upload(out), anext(out), return_exceptions=True)
    assert [type(error) for error in errors] == [RemoteFault] * 2
    assert not [r for r in caplog.records if r.name == "asyncio"]


@pytest.mark.parametrize("passes", [1, 2])
@on_asyncio
async def test_a_reader_that_polls_gets_each_message_in_order(where, passes):
    """github.com/ray-project/ray/issues/38232"""
    async with (
        served(where) as (source, _),
        source.stream(Source.numbers, 41) as numbers,
    ):
        got = await polled(numbers, passes)
    assert got == list(range(41))


@on_asyncio
async def test_a_reader_that_outlives_its_client_closes_quietly(where):
    """github.com/grpc/grpc/pull/37355"""
    async with served(where) as (source, _):
        reader = relay(source)
        await anext(reader)
    with pytest.raises(asyncio.CancelledError):
        await reader.athrow(asyncio.CancelledError())


@on_asyncio
async def test_one_stream_is_not_open_twice(where):
    async with served(where) as (source, ended):
        endless = source.stream(Source.endless)
        async with endless:
            await anext(endless)
            with pytest.raises(RuntimeError, match="open"):
                await endless.__aenter__()
        await until(lambda: ended)


@on_asyncio
async def test_each_stream_keeps_the_context_of_its_request(where):
    """github.com/sysid/sse-starlette/issues/103"""

    async def request(name):
        user.set(name)
        async with source.stream(Source.users) as names:
            return [*await names.collect(), user.get()]

    async with served(where, Users()) as (source, _):
        assert await asyncio.gather(*map(request, "ab")) == [["a"] * 4, ["b"] * 4]


@on_asyncio
async def test_context_flows_from_middleware_and_not_to_the_next_call(where):
    """github.com/Kludex/starlette/issues/1081

    And github.com/modelcontextprotocol/python-sdk/issues/2208.
    """
    async with served(where, users := Users()) as (source, _):
        for name in "ab":
            user.set(name)
            assert await source.call(Source.become, name * 2) == name
    assert users.after == ["a", "b"]  # the async handler has had a task of its own


@on_asyncio
async def test_middleware_sees_the_error_that_ends_the_block_of_a_stream(where):
    async with served(where, users := Users()) as (source, _):
        with pytest.raises(KeyError) as caught:
            async with source.stream(Source.endless):
                raise KeyError
    assert users.errors == [caught.value]


@on_asyncio
async def test_middleware_is_not_blamed_for_the_error_of_a_handler(where, caplog):
    """github.com/Bogdanp/dramatiq/issues/336"""
    async with served(where, Users()) as (source, _):
        with pytest.raises(RemoteFault, match="StopIteration"):
            await source.call(Source.first, [])
    assert "middleware_failed" not in caplog.text


@on_asyncio
async def test_a_cancelled_future_in_middleware_fails_only_its_message(where):
    class Broken(Middleware):
        def outgoing(self, message):
            if message.event != "first":
                token.result()

    (token := asyncio.Future()).cancel()
    async with served(where, Broken()) as (source, _):
        for sending in source.call(Source.become, "a"), anext(relay(source)):
            with pytest.raises(Exception, match="CancelledError"):
                await sending
        assert await source.call(Source.first, [1]) == 1


@on_asyncio
async def test_a_scan_of_the_store_keeps_its_order_under_polls(where, tmp_path):
    store = str(tmp_path / "db")
    async with aio.create_cluster("a", **HERE, store=store, run_in=where) as node:
        table = node.store.table("letters")
        for key in "abcdefg":
            await table.set(key, 1)
        for passes in 1, 2:
            assert await polled(table.keys(), passes) == list("abcdefg")
