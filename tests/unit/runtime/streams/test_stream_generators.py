"""In a `@stream` method, `yield x` acts as `await out.send(x)`."""

from __future__ import annotations

import functools
from contextlib import asynccontextmanager, contextmanager

import pytest
import trio
from trio.lowlevel import current_task

from clusterkit import GenServer, Stream, call, cast, stream
from clusterkit.errors import (
    BadArguments,
    ConfigError,
    EncodeError,
    RemoteFault,
    StreamTimeout,
)
from tests.unit.nodes import alone, pair, virtual
from tests.unit.streams import Refused, at_rest
from tests.waiting import until

PIECE = b"x" * 1000


def decorated(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


class Source(GenServer):
    def __init__(self):
        self.ends = []
        self.sent = 0

    @contextmanager
    def noting(self):
        task = current_task()
        try:
            yield
        except BaseException as error:
            kind = "cancelled" if type(error) is trio.Cancelled else type(error)
            self.ends.append((kind, current_task() is task))
            raise

    def script(self, what: str, *, n: int = 2):
        yield from range(n)
        if what == "refuse":
            raise Refused("no")
        if what == "crash":
            raise KeyError("k")
        while what == "pour":
            yield PIECE
            self.sent += 1

    @stream
    def plain(self, what: str, *, n: int = 2):
        with self.noting():
            yield from self.script(what, n=n)

    @stream
    async def awaited(self, what: str, *, n: int = 2):
        with self.noting():
            for item in self.script(what, n=n):
                await trio.lowlevel.checkpoint_if_cancelled()
                yield item

    @stream
    @decorated
    async def wrapped(self, what: str, *, n: int = 2):
        with self.noting():
            for item in self.script(what, n=n):
                yield item

    @stream
    def counted(self):
        yield "one"
        return 1

    @stream
    async def limited(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            nursery.cancel_scope.deadline = trio.current_time() + 5
            while True:
                yield PIECE
        yield "time is up"

    @stream
    async def unsendable(self):
        try:
            yield object()
        except EncodeError:
            yield "something else"

    @stream
    @contextmanager
    def no_generator(self):
        yield


class Louder(Source):
    @stream
    def counted(self):
        first = yield from Source.counted(self)
        return first + (yield from super().counted())


@asynccontextmanager
async def here(**options):
    async with alone(actors={"source": Louder}, **options) as node:
        yield node.ref(Source, "source"), node._runtime.local("source").server
        await until(lambda: at_rest([node]))


@asynccontextmanager
async def there(**options):
    async with pair(actors={"source": Louder}, **options) as (a, b):
        yield a.ref(Source, "source", at=b.name), b._runtime.local("source").server
        await until(lambda: at_rest([a, b]))


EVERYWHERE = pytest.mark.parametrize("place", [here, there])
EACH_KIND = pytest.mark.parametrize(
    "handler", [Source.plain, Source.awaited, Source.wrapped], ids=lambda h: h.event
)


@EVERYWHERE
@EACH_KIND
@virtual
async def test_the_caller_receives_what_is_yielded(place, handler):
    async with place() as (ref, _):
        for n in (0, 3):
            async with ref.stream(handler, "end", n=n) as s:
                assert [item async for item in s] == [*range(n)]
                assert await s.result() is None


@EVERYWHERE
@EACH_KIND
@virtual
async def test_it_waits_for_the_reader_and_ends_in_its_own_task(place, handler):
    async with place(config={"stream_bytes": 64_000}) as (ref, server):
        async with ref.stream(handler, "pour"):
            await trio.sleep(10)
            assert 0 < server.sent <= 65
        await until(lambda: server.ends)
        assert server.ends == [("cancelled", True)]


@EACH_KIND
@virtual
async def test_a_timeout_is_raised_at_the_yield_and_is_no_crash(handler):
    async with there() as (ref, server):
        async with ref.within(3).stream(handler, "pour"):
            await trio.sleep(10)
        async with ref.stream(handler, "refuse") as s:
            with pytest.raises(Refused):
                await s.collect()
        assert server.ends == [(StreamTimeout, True), (Refused, True)]


@EVERYWHERE
@EACH_KIND
@pytest.mark.parametrize(
    ("what", "error"), [("refuse", Refused), ("crash", RemoteFault)]
)
@virtual
async def test_an_error_comes_after_the_messages(place, handler, what, error):
    async with place() as (ref, _), ref.stream(handler, what) as s:
        assert [await anext(s), await anext(s)] == [0, 1]
        with pytest.raises(error):
            await anext(s)


@EACH_KIND
@virtual
async def test_arguments_are_checked(handler):
    async with there(config={"check_arguments": True}) as (ref, _):
        for args, text in [
            ((), "'what'"),
            (("a", "b"), "too many"),
            ((7,), "what must be"),
        ]:
            with pytest.raises(BadArguments, match=text):
                async with ref.stream(handler, *args) as s:
                    await s.collect()
        async with ref.stream(handler, "end", n=1) as s:
            assert await s.collect() == [0]


@EVERYWHERE
@virtual
async def test_a_plain_generator_has_a_result_and_can_be_overridden(place):
    async with place() as (ref, _), ref.stream(Source.counted) as s:
        assert (await s.collect(), await s.result()) == (["one", "one"], 2)


@EVERYWHERE
@virtual
async def test_a_nursery_around_a_yield_gets_its_own_cancellation(place):
    async with place() as (ref, _), ref.stream(Source.limited) as s:
        await trio.sleep(10)
        assert (await s.collect())[-1] == "time is up"


@virtual
async def test_it_can_go_on_after_a_message_that_cannot_be_sent():
    async with there() as (ref, _), ref.stream(Source.unsendable) as s:
        assert await s.collect() == ["something else"]


@virtual
async def test_a_decorator_that_returns_no_generator_is_named():
    async with here() as (ref, _), ref.stream(Source.no_generator) as s:
        with pytest.raises(RemoteFault, match="let the decorator return a generator"):
            await s.collect()


@pytest.mark.parametrize("name", ["plain", "awaited", "wrapped"])
@pytest.mark.parametrize("options", [{}, {"concurrent": True}])
@pytest.mark.parametrize("mark", [call, cast])
def test_another_handler_that_yields_is_told_to_be_a_stream(mark, options, name):
    advice = f"not yield; .* mark it @stream in place of @{mark.__name__},"
    with pytest.raises(ConfigError, match=advice):
        mark(**options)(getattr(Source, name).handler.function)


@pytest.mark.parametrize("annotation", [Stream, "Stream", "clusterkit.Stream"])
def test_a_generator_that_takes_a_stream_is_refused(annotation):
    async def both(self, out):
        yield

    both.__annotations__["out"] = annotation
    with pytest.raises(ConfigError, match="gets no Stream: remove its parameter 'out'"):
        stream(both)
