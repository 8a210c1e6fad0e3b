"""Errors of application code that are no `Exception` crash the actor, not the node."""

from __future__ import annotations

from asyncio import CancelledError  # noqa: TID251 - other libraries raise it

import pytest
import trio

from clusterkit import GenServer, call, cast, register, stream
from clusterkit.errors import BadArguments, EncodeError, RemoteFault
from clusterkit.events import ServiceFailed
from clusterkit.values.classes import registration
from tests.unit.nodes import alone, hearing, pair, statistics_of, virtual
from tests.unit.runtime.intruders import cancellation_of_another_task
from tests.waiting import until


class Panic(BaseException):
    """What a Rust extension raises."""


class Unprintable(Exception):
    def __str__(self):
        raise Panic


class Panicking(GenServer):
    """Raises an error wherever application code runs."""

    def __init__(self, error, where=""):
        self.error = error
        self.where = where

    async def terminate(self, reason):
        if self.where == "terminate":
            raise self.error

    async def handle_info(self, message):
        raise self.error

    @call
    async def serial(self):
        raise self.error

    @call(cancellable=True)
    async def cancellable(self):
        raise self.error

    @call(concurrent=True)
    async def beside(self):
        raise self.error

    @call
    async def grouped(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.serial)
            await trio.sleep_forever()

    @cast
    async def told(self):
        raise self.error

    @cast(concurrent=True)
    async def told_beside(self):
        raise self.error

    @stream
    async def streamed(self, out):
        raise self.error

    @call
    async def ping(self):
        return "pong"

    @call
    async def echo(self, value):
        return value


class Frail:
    """A class with a library below it that panics."""

    def __init__(self, where):
        self.where = where

    def encode(self):
        if self.where == "encode":
            raise Panic
        return self.where

    @classmethod
    def decode(cls, where):
        if where == "decode":
            raise Panic
        return cls(where)


@pytest.mark.parametrize("kind", [Panic, CancelledError, GeneratorExit, trio.Cancelled])
@virtual
async def test_the_caller_gets_a_fault_and_the_actor_restarts(kind):
    error = await cancellation_of_another_task() if kind is trio.Cancelled else kind()

    async with pair() as (a, b):
        await b.start("x", Panicking, error)
        for restarts, event in enumerate(("serial", "cancellable", "beside"), 1):
            with pytest.raises(RemoteFault) as caught:
                await a.call("x@b", event)
            assert caught.value.type == kind.__name__
            assert await a.call("x@b", "ping") == "pong"
            assert statistics_of(b, "x").restarts == restarts


@virtual
async def test_an_error_in_a_nursery_of_the_handler_is_a_crash():
    async with alone() as node:
        await node.start("x", Panicking, Panic())
        with pytest.raises(RemoteFault, match="BaseExceptionGroup"):
            await node.call("x", "grouped")
        assert await node.call("x", "ping") == "pong"


@pytest.mark.parametrize("event", ["told", "told_beside"])
@virtual
async def test_a_cast_that_panics_restarts_the_actor_and_is_logged(event, caplog):
    async with alone() as node:
        await node.start("x", Panicking, Panic("out of bounds"))
        await node.cast("x", event)
        await until(lambda: statistics_of(node, "x").restarts == 1)
        assert await node.call("x", "ping") == "pong"
    line = f"actor_crashed actor=x event={event} error='Panic: out of bounds'"
    assert line in caplog.messages


@virtual
async def test_a_stream_that_panics_fails_at_its_caller():
    async with pair() as (a, b):
        ref = await b.start("x", Panicking, Panic())
        async with a.ref(Panicking, "x", at="b").stream(Panicking.streamed) as opened:
            with pytest.raises(RemoteFault, match="Panic"):
                await opened.result()
        assert await ref.call(Panicking.ping) == "pong"


@virtual
async def test_a_panic_in_handle_info_or_terminate_restarts_the_actor():
    async with alone() as node:
        await node.start("x", Panicking, Panic(), "terminate")
        node._runtime.local("x").tell("boo")
        await until(lambda: statistics_of(node, "x").restarts == 1)
        assert await node.call("x", "ping") == "pong"


@virtual
async def test_start_raises_a_panic_of_init_and_the_node_lives():
    class Broken(GenServer):
        async def init(self):
            raise Panic

    async with alone() as node:
        with pytest.raises(Panic):
            await node.start("x", Broken)
        await node.start("x", Panicking, Panic())
        assert await node.call("x", "ping") == "pong"


@pytest.mark.parametrize("where", ["__init__", "init"])
@virtual
async def test_a_panic_during_a_restart_is_a_crash(where):
    class Second(GenServer):
        lives = 0

        def __init__(self):
            Second.lives += 1
            self.number = Second.lives
            if where == "__init__":
                self.fail()

        async def init(self):
            if where == "init":
                self.fail()

        def fail(self):
            if self.number == 2:
                raise Panic

        @call
        async def crash(self):
            raise ValueError

        @call
        async def read(self):
            return self.number

    async with alone() as node:
        await node.start("x", Second)
        with pytest.raises(RemoteFault):
            await node.call("x", "crash")
        assert await node.call("x", "read") == 3


@virtual
async def test_a_panic_in_the_text_of_an_error_is_a_crash():
    async with alone() as node:
        await node.start("x", Panicking, Unprintable())
        with pytest.raises(RemoteFault, match="its text raised Panic"):
            await node.call("x", "serial")


@pytest.mark.trio_only("asyncio lets such an error of a child task end its loop")
@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit])
@pytest.mark.parametrize("event", ["serial", "beside", "grouped"])
@virtual
async def test_what_ends_the_program_goes_further(kind, event):
    async def ask():
        async with alone() as node:
            await node.start("x", Panicking, kind())
            await node.call("x", event)

    with pytest.raises(kind):
        await ask()


@virtual
async def test_a_channel_handler_that_panics_gets_the_next_message():
    seen = []

    async def handle(message):
        seen.append(message.value)
        raise Panic

    async with alone() as node:
        node.channels.join("x", handle)
        for value in (1, 2):
            await node.channels.send("x", value)
        await until(lambda: seen == [1, 2])


@virtual
async def test_a_service_hook_that_panics_is_repeated():
    runs = []

    async def connect(service):
        runs.append(service.name)
        if len(runs) == 1:
            raise Panic

    async with alone() as node, hearing(node, ServiceFailed) as heard:
        node.services.setup("db", connect)
        node.services.advertise("db")
        await until(lambda: len(runs) == 2)
    assert [event.error for event in heard] == ["Panic: "]


@virtual
async def test_a_class_that_panics_on_its_way_fails_one_call_and_not_the_node(
    monkeypatch,
):
    monkeypatch.setattr(registration, "_registered", {})
    monkeypatch.setattr(registration, "_names", {})
    register(Frail, encode=Frail.encode, decode=Frail.decode)
    async with pair() as (a, b):
        await b.start("x", Panicking, Panic())
        with pytest.raises(EncodeError, match="Frail cannot be encoded: Panic"):
            await a.call("x@b", "echo", Frail("encode"))
        with pytest.raises(BadArguments, match="Panic"):
            await a.call("x@b", "echo", Frail("decode"))
        assert (await a.call("x@b", "echo", Frail("nowhere"))).where == "nowhere"


@virtual
async def test_a_panic_at_the_start_of_a_node_names_the_actor():
    class Broken(GenServer):
        async def init(self):
            raise Panic

    with pytest.raises(Panic) as caught:
        async with alone(actors={"x": Broken}):
            pass
    assert caught.value.__notes__ == ["actor 'x' could not be started"]


class Wordless:
    """A hook without a text, whose errors have none either."""

    runs = 0

    def __repr__(self):
        raise Panic

    async def __call__(self, *args):
        self.runs += 1
        raise Unprintable


@virtual
async def test_hooks_and_errors_without_a_text_leave_the_node_alive():
    async with pair(connected=False) as (a, b):
        a.gossip.on_process(changed := Wordless())
        a.services.setup("db", connect := Wordless())
        a.channels.join("x", listen := Wordless())
        a.services.advertise("db")
        await a.channels.send("x", 1)
        await a.meet(b.address)
        await until(lambda: changed.runs and connect.runs > 1 and listen.runs)
        assert await b.ping("a") == "pong"
