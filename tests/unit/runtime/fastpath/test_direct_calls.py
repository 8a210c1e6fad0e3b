"""The reader takes the steps of the actors that a read calls, within the usual rules."""

from __future__ import annotations

import sys
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
import trio

from clusterkit import GenServer, Rejected, call, cast, later
from clusterkit.errors import (
    ActorDown,
    CallTimeout,
    MailboxFull,
    ProtocolError,
    RemoteFault,
)
from clusterkit.net.peer import GATHER
from clusterkit.wire import messages as m
from tests.promises import Promise
from tests.unit.nodes import pair, virtual
from tests.unit.runtime.stacks import is_within


class Log(GenServer):
    def init(self):
        self.items = []

    @call
    def who(self):
        return self.name, is_within("_deliver_data")

    @call
    def add(self, item):
        self.items.append(item)
        return self.items

    @call
    async def add_slowly(self, item):
        await trio.sleep(0.1)
        return self.add(item)

    @call
    def zeros(self, size):
        return bytes(size)

    @cast
    def put(self, item):
        self.items.append(item)

    @call
    def do(self, deed):
        return DEEDS[deed](self)


def reject(_):
    raise Rejected("no")


def block(_):
    trio.lowlevel.current_clock().jump(0.01)


DEEDS = {
    "reject": reject,
    "block": block,
    "crash": lambda _: 1 / 0,
    "exit": Log.exit,
    "note error": lambda self: self.add(repr(sys.exception())),
    "never": lambda _: later(),
    "early": lambda self: self.caller.reply("early"),
    "pause": lambda self: self.node.pause(self.name),
    "send": lambda self: self.ref.cast_nowait(Log.put, "own"),
}


@asynccontextmanager
async def one_frame(**config):
    """Yield a function that sends calls in one frame, and returns what each ends with."""
    async with pair(actors={"x": Log, "y": Log}, config=config) as (a, b):
        connection = a.kernel.peers["b"].connection

        async def send(*calls, timeout=2):
            ends = [None] * len(calls)

            async def ask(index, actor, *rest, task_status):
                task_status.started()
                try:
                    ends[index] = await a.call(f"{actor}@b", *rest, timeout=timeout)
                except Exception as error:
                    ends[index] = type(error)

            async with trio.open_nursery() as nursery:
                connection.session._may_send = False
                for index, each in enumerate(calls):
                    await nursery.start(ask, index, *each)
                connection.session._may_send = True
                connection.wake()
            return ends

        await trio.sleep(0.1)
        yield send, b


@virtual
async def test_calls_to_several_actors_are_answered_at_once_and_counted():
    names = "xxy" + "x" * 2 * GATHER + "yx"
    async with one_frame() as (send, b):
        assert await send(*[(n, "who") for n in names]) == [(n, True) for n in names]
        handled = {actor.name: actor.handled for actor in b.statistics().actors}
        assert (handled["x"], handled["y"]) == (names.count("x"), 2)


@Promise("call-at-most-once")
@pytest.mark.parametrize(
    ("middle", "ends"),
    [
        (("add_slowly", 2), [[1, 2], [1, 2, 3]]),
        (("do", "reject"), [Rejected, [1, 3]]),
        (("do", "early"), ["early", [1, 3]]),
        (("do", "never"), [CallTimeout, [1, 3]]),
        (("do", "send"), [None, [1, 3]]),
        (("do", "pause"), [None, CallTimeout]),
        (("do", "crash"), [RemoteFault, ActorDown]),
        (("do", "exit"), [None, ActorDown]),
    ],
)
@virtual
async def test_a_call_meets_the_actor_as_the_one_before_has_left_it(middle, ends):
    async with one_frame() as (send, _):
        assert await send(("x", "add", 1), ("x", *middle), ("x", "add", 3)) == [
            [1],
            *ends,
        ]


@virtual
async def test_a_frame_of_calls_that_all_crash_does_not_use_up_the_restarts():
    async with one_frame() as (send, _):
        assert (
            await send(*[("x", "do", "crash"), ("y", "do", "crash")] * 10)
            == [RemoteFault] * 2 + [ActorDown] * 18
        )
        assert await send(("x", "add", 1)) == [[1]]


@virtual
async def test_calls_behind_a_slow_one_may_expire():
    async with one_frame() as (send, _):
        await send(("x", "do", "block"), ("x", "add", 1), timeout=0.008)
        assert await send(("x", "add", 2)) == [[2]]


@virtual
async def test_the_limit_of_open_calls_holds():
    async with one_frame(inbound_calls=3) as (send, _):
        ends = await send(*[("x", "do", "never")] * 5)
        assert ends == [CallTimeout] * 3 + [MailboxFull] * 2


@virtual
async def test_answers_that_fill_the_outbox_do_not_refuse_the_rest_of_their_frame():
    async with one_frame(outbox_bytes=300_000, max_message=250_000) as (send, _):
        ends = await send(*[("x", "zeros", 200_000)] * 5, ("x", "add_slowly", 1))
        assert ends == [bytes(200_000)] * 5 + [[1]]


async def in_one_read(a, b, *frames):
    """Let b read frames of records from a all at once."""
    ours, data = a.kernel.peers["b"], b""
    await trio.sleep(0.1)
    for records in frames:
        for record in records:
            ours.post(a._runtime.encode(record), record[m.KIND], None)
        data += ours.connection.session.next_frame(trio.current_time())
    b.kernel.peers["a"].connection._deliver_data(data)
    await trio.sleep(1)
    return b.statistics().actors[-1]


def two_frames(event, argument):
    calls = [[m.CALL, "x", event, [argument], None, n, 0] for n in range(2 * GATHER)]
    return calls[:GATHER], calls[GATHER:]


@virtual
async def test_calls_do_not_run_if_their_cancels_are_read_with_them():
    async with pair(actors={"x": Log}) as (a, b):
        cancels = [[m.CANCEL, n] for n in range(1, 2 * GATHER)]
        await in_one_read(a, b, *two_frames("add", 1), cancels)
        assert await a.call("x@b", "add", 2) == [1, 2]


@virtual
async def test_no_actor_runs_before_the_last_part_of_a_read_is_delivered():
    """A session may deliver even one frame in parts, if it has pieces of large messages."""
    async with pair(actors={"x": Log}) as (_, b):
        await trio.sleep(0.1)
        items, seen = b._runtime.local("x").server.items, []

        def parts(*_):
            for n in range(3):
                yield [[m.CAST, "x", "put", [n], None]], 10
                seen.append([*items])

        connection = b.kernel.peers["a"].connection
        with patch.object(type(connection.session), "receive_data", parts):
            connection._deliver_data(b"")
        assert (seen, items) == ([[], [], []], [0, 1, 2])


@virtual
async def test_calls_in_front_of_a_broken_frame_run_without_its_error():
    async with pair(actors={"x": Log}) as (a, b):
        await trio.sleep(0.1)

        def parts(*_):
            yield [[m.CALL, "x", "do", ["note error"], None, 1, 0]], 10
            raise ProtocolError("broken")

        connection = b.kernel.peers["a"].connection
        reads = patch.object(type(connection.session), "receive_data", parts)
        with reads, pytest.raises(ProtocolError):
            connection._deliver_data(b"")
        assert await a.call("x@b", "add", 2) == ["None", 2]


@virtual
async def test_crashing_calls_of_one_read_cause_one_restart():
    async with pair(actors={"x": Log}) as (a, b):
        assert (await in_one_read(a, b, *two_frames("do", "crash"))).restarts == 1


@virtual
async def test_large_answers_do_not_refuse_the_calls_of_the_same_read():
    config = {"outbox_bytes": 300_000, "max_message": 250_000}
    async with pair(actors={"x": Log}, config=config) as (a, b):
        actor = await in_one_read(a, b, *two_frames("zeros", 30_000))
        assert actor.handled == 2 * GATHER


@virtual
async def test_crashing_calls_of_one_read_in_frames_of_their_own_cause_one_restart():
    async with pair(actors={"x": Log}) as (a, b):
        frames = [[[m.CALL, "x", "do", ["crash"], None, n, 0]] for n in range(2)]
        assert (await in_one_read(a, b, *frames)).restarts == 1
