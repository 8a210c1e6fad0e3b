"""A turn ends in the same way, whichever way its message takes to the handler."""

from __future__ import annotations

from contextlib import asynccontextmanager
from itertools import product

import pytest
import trio

from clusterkit import (
    Entity,
    GenServer,
    Middleware,
    Rejected,
    call,
    cast,
    later,
    stream,
)
from clusterkit.errors import BadArguments, CallError, NoSuchHandler, RemoteFault
from tests.unit.nodes import alone, pair, statistics_of, virtual


def reject(_):
    raise Rejected("no")


async def reject_later():
    raise Rejected("no")


def replace(self):
    self.on_cast("tell_plain")(lambda deed: self.replaced.append(deed))


DEEDS = {
    "value": lambda _: 1,
    "reply": lambda self: self.caller.reply(1),
    "reply and later": lambda self: self.caller.reply(1) or later(),
    "reply and value": lambda self: self.caller.reply(1) or 2,
    "reject": reject,
    "crash": lambda _: 1 / 0,
    "cast": lambda self: self.ref.cast(Doer.tell_plain, "value"),
    "coroutine": lambda _: reject_later(),
    "replace": replace,
}


def doing(mark, **options):
    async def do(self, deed: str):
        return DEEDS[deed](self)

    return mark(**options)(do)


class Doer(GenServer):
    intensity = (100, 1.0)

    def __init__(self):
        self.replaced = []

    @call
    def ask_plain(self, deed: str):
        return DEEDS[deed](self)

    @cast
    def tell_plain(self, deed: str):
        return DEEDS[deed](self)

    ask_serial = doing(call)
    ask_timed = doing(call, time_limit=5)
    ask_cancellable = doing(call, cancellable=True)
    ask_concurrent = doing(call, concurrent=True)
    tell_serial = doing(cast)
    tell_timed = doing(cast, time_limit=5)
    tell_concurrent = doing(cast, concurrent=True)

    @stream
    async def flow(self, out, deed: str): ...

    @call
    def read(self):
        return self.replaced


CALLS = [name for name in vars(Doer) if name.startswith("ask_")]
CASTS = [name for name in vars(Doer) if name.startswith("tell_")]


class Watch(Middleware):
    """Notes the class of each message's error, or None."""

    def __init__(self):
        self.ends = []

    def incoming(self, message):
        try:
            yield
        except Exception as error:
            self.ends.append(type(error))
            raise
        self.ends.append(None)


class Guard(Middleware):
    def incoming(self, message):
        raise Rejected("not you")


@asynccontextmanager
async def doer(*middleware, **options):
    """Yield the node of a `Doer`, and that node and another one as senders."""
    async with pair(actors={"x": Doer}, middleware=middleware, **options) as (a, b):
        yield b, [b, a]


async def outcome(node, sending):
    """Return the answer or the class of the error, and how often the actor restarts."""
    before = statistics_of(node, "x").restarts
    try:
        answer = await sending()
    except CallError as error:
        answer = type(error)
    await trio.sleep(0.01)
    return answer, statistics_of(node, "x").restarts - before


async def check_each_way(verb, events, deed, expected, shown):
    """Send a deed by position and by keyword, from both nodes, unseen and seen."""
    for middleware in ([], [Watch()]):
        async with doer(*middleware) as (node, senders):
            for sender, event, by_keyword in product(senders, events, (False, True)):
                args, kwargs = ((), {"deed": deed}) if by_keyword else ((deed,), {})
                send = getattr(sender, verb)
                found = await outcome(node, lambda: send("x@b", event, *args, **kwargs))  # noqa: B023
                assert found == expected, (sender, event, kwargs, middleware)
                for watch in middleware:
                    assert watch.ends == [shown], (sender, event, kwargs)
                    watch.ends.clear()


@pytest.mark.parametrize(
    ("deed", "answer", "restarts", "shown"),
    [
        ("value", 1, 0, None),
        ("reply", 1, 0, None),
        ("reply and later", 1, 0, None),
        ("reply and value", 1, 1, RuntimeError),
        ("reject", Rejected, 0, Rejected),
        ("crash", RemoteFault, 1, ZeroDivisionError),
    ],
)
@virtual
async def test_all_calls_end_alike(deed, answer, restarts, shown):
    await check_each_way("call", CALLS, deed, (answer, restarts), shown)


@pytest.mark.parametrize(
    ("deed", "restarts", "shown"),
    [("value", 0, None), ("reply", 1, RuntimeError), ("reject", 0, Rejected)],
)
@virtual
async def test_all_casts_end_alike(deed, restarts, shown):
    await check_each_way("cast", CASTS, deed, (None, restarts), shown)


@pytest.mark.parametrize("deed", ["cast", "coroutine"])
@pytest.mark.filterwarnings("error")
@virtual
async def test_a_plain_handler_that_returns_a_coroutine_crashes(deed):
    await check_each_way("call", ["ask_plain"], deed, (RemoteFault, 1), TypeError)
    await check_each_way("cast", ["tell_plain"], deed, (None, 1), TypeError)


@virtual
async def test_it_also_crashes_if_its_call_has_waited_in_the_mailbox():
    async with doer() as (_, [sender, _]):
        sender.cast_nowait("x", "tell_serial", "value")
        with pytest.raises(RemoteFault, match="has returned a coroutine"):
            await sender.call("x@b", "ask_plain", "cast")


class KeyedDoer(Doer, Entity):
    pass


@pytest.mark.parametrize("event", CALLS)
@virtual
async def test_an_entity_that_replies_and_returns_a_value_crashes(event, caplog):
    async with alone(entities={"doer": KeyedDoer}) as node:
        keyed = node.ref(KeyedDoer, "doer", key="k")
        assert await keyed.call(getattr(Doer, event), "reply and value") == 1
        await trio.sleep(0.01)
    assert "replied and returned a value too" in caplog.text


async def open_stream(sender, event, *args):
    async with sender.stream("x@b", event, *args) as opened:
        await opened.result()


def misfits(sender):
    """Yield ways to send what no handler takes, each with the sender's error."""
    for event in CALLS:
        yield lambda event=event: sender.call("x@b", event), BadArguments
        yield lambda event=event: open_stream(sender, event, "value"), NoSuchHandler
    for event in (*CASTS, "flow", "missing", "_private"):
        yield lambda event=event: sender.call("x@b", event, "value"), NoSuchHandler
    yield lambda: open_stream(sender, "flow"), BadArguments
    yield lambda: open_stream(sender, "missing"), NoSuchHandler


@virtual
async def test_middleware_sees_each_call_and_stream_that_is_refused():
    async with doer(watch := Watch()) as (node, senders):
        for send, error in (misfit for sender in senders for misfit in misfits(sender)):
            assert await outcome(node, send) == (error, 0)
            assert watch.ends == [error]
            watch.ends.clear()


@virtual
async def test_middleware_rejects_a_message_before_its_handler_refuses_it():
    async with doer(Guard()) as (node, senders):
        for send, _ in (misfit for sender in senders for misfit in misfits(sender)):
            assert await outcome(node, send) == (Rejected, 0)


@virtual
async def test_middleware_sees_each_cast_that_is_dropped():
    events = [*CASTS, *CALLS, "flow", "missing", "_private"]
    async with doer(watch := Watch()) as (node, [_, sender]):
        for event in events:
            await sender.cast("x@b", event)
        await trio.sleep(0.01)
        assert len(watch.ends) == statistics_of(node, "x").dropped == len(events)


@pytest.mark.parametrize("count", [1, 20])
@virtual
async def test_a_new_handler_takes_the_messages_that_are_already_queued(count):
    for index in (0, 1):
        async with doer() as (_, senders):
            for deed in ("replace", *["value"] * count):
                senders[index].cast_nowait("x@b", "tell_plain", deed)
            assert await senders[index].call("x@b", "read") == ["value"] * count


@virtual
async def test_the_check_before_a_cast_refuses_what_the_actor_would_drop():
    class Lenient(GenServer):
        def handle_cast(self, event, args, kwargs): ...

    async with alone(actors={"x": Lenient}) as node:
        process = node._runtime.local("x")
        process.expect_cast("anything", [])
        for event in ("_private", "terminate"):
            with pytest.raises(NoSuchHandler, match="the actor's own"):
                process.expect_cast(event, [])


class Count(Middleware):
    sampled = True
    total = 0

    def incoming(self, message):
        self.total += 1

    def unseen(self, message, n):
        self.total += n


@virtual
async def test_sampled_middleware_does_not_count_a_call_that_never_runs():
    async with doer(count := Count()) as (node, [sender, _]):
        for _ in range(40):
            await sender.call("x@b", "ask_serial", "value")
        node.pause("x")
        with trio.move_on_after(0.001):
            await sender.call("x@b", "ask_serial", "value")
        node.resume("x")
        await trio.sleep(1)
        assert count.total == 40
