"""Full mailboxes on the same node: `cast` waits, `call` and `cast_nowait` raise."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, GenServer, call, cast
from clusterkit.errors import (
    CallTimeout,
    MailboxFull,
)
from clusterkit.runtime.send.outbound import YIELD_EVERY
from tests.promises import Promise
from tests.unit.nodes import (
    alone,
    virtual,
)
from tests.unit.servers import Sink, SmallSink


@Promise("backpressure")
@virtual
async def test_a_cast_to_a_full_mailbox_waits_until_half_of_it_is_handled():
    async with alone() as node:
        ref = await node.start("sink", SmallSink)
        for i in range(8):
            await ref.cast(SmallSink.slow, i)
        began = trio.current_time()
        await trio.testing.wait_all_tasks_blocked()
        await ref.cast(SmallSink.slow, 8)
        await ref.cast(SmallSink.slow, 9)
        waited = trio.current_time() - began
        assert 3 < waited < 5
        await trio.sleep(20)
        assert await ref.call(SmallSink.read) == list(range(10))


@virtual
async def test_a_waiting_sender_continues_before_the_mailbox_is_empty():
    class Slower(SmallSink):
        @cast
        async def put(self, value):
            await trio.sleep(0.9)

    async with alone(config={"busy_wait": 5.0}) as node:
        ref = await node.start("sink", Slower)
        for i in range(30):
            await ref.cast(Slower.put, i)


@Promise("backpressure")
@virtual
async def test_a_cast_that_waits_too_long_raises_mailbox_full():
    async with alone() as node:
        ref = await node.start("sink", SmallSink)
        node.pause("sink")
        for i in range(8):
            await ref.cast(SmallSink.put, i)
        began = trio.current_time()
        with pytest.raises(MailboxFull) as caught:
            await ref.cast(SmallSink.put, 8)
        assert trio.current_time() - began == pytest.approx(5)
        assert caught.value.event == "put"


@virtual
async def test_a_cancelled_cast_was_not_sent():
    async with alone() as node:
        ref = await node.start("sink", SmallSink)
        node.pause("sink")
        for i in range(8):
            await ref.cast(SmallSink.put, i)
        with trio.move_on_after(1):
            await ref.cast(SmallSink.put, "cancelled")
        node.resume("sink")
        await trio.sleep(0.1)
        assert await ref.call(SmallSink.read) == list(range(8))


@virtual
async def test_cast_nowait_and_call_raise_at_once():
    async with alone() as node:
        ref = await node.start("sink", SmallSink)
        node.pause("sink")
        for i in range(8):
            ref.cast_nowait(SmallSink.put, i)
        with pytest.raises(MailboxFull):
            ref.cast_nowait(SmallSink.put, 8)
        with pytest.raises(MailboxFull):
            await ref.call(SmallSink.read)


@virtual
async def test_queued_calls_whose_callers_gave_up_make_room():
    async with alone() as node:
        ref = await node.start("sink", SmallSink)
        node.pause("sink")
        for _ in range(8):
            with pytest.raises(CallTimeout):
                await ref.within(0.1).call(SmallSink.read)
        with pytest.raises(CallTimeout):
            await ref.within(0.1).call(SmallSink.read)
        node.resume("sink")
        assert await ref.call(SmallSink.read) == []


@Promise("cast-is-handled")
@pytest.mark.parametrize("policy", ["wait", "raise"])
@pytest.mark.parametrize("event", ["serial", "plain", "beside"])
@virtual
async def test_casts_to_oneself_pass_a_full_mailbox_in_order(event, policy):
    taken = []

    class Talking(GenServer):
        mailbox = 1
        mailbox_policy = policy

        @cast
        def take(self, n):
            taken.append(n)

        @call
        async def serial(self):
            for n in range(9):
                await self.ref.cast(Talking.take, n)

        @call
        def plain(self):
            for n in range(9):
                self.ref.cast_nowait(Talking.take, n)

        @call(concurrent=True)
        async def beside(self):
            await self.serial()

    async with alone(actors={"x": Talking}) as node:
        await node.call("x", event)
    assert taken == [*range(9)]


@Promise("cast-is-handled")
@virtual
async def test_casts_to_oneself_are_bounded():
    class Talking(GenServer):
        mailbox = 4

        @call
        def talk(self):
            for _ in range(4 + Config().outbox_messages + 2 * Config().window_records):
                self.node.cast_nowait("x", "nothing")
            with pytest.raises(MailboxFull):
                self.node.cast_nowait("x", "nothing")
            self.exit()
            return "alive"

    async with alone(actors={"x": Talking}) as node:
        assert await node.call("x", "talk") == "alive"


@virtual
async def test_a_sender_of_casts_lets_other_tasks_run():
    async with alone() as node:
        ref = await node.start("sink", Sink)
        turns = []

        async def other():
            while True:
                turns.append(1)
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(other)
            for i in range(20 * YIELD_EVERY):
                await ref.cast(Sink.put, i)
            nursery.cancel_scope.cancel()
        assert len(turns) >= 19


@virtual
async def test_every_cast_checks_for_cancellation():
    async with alone() as node:
        ref = await node.start("sink", Sink)
        with trio.CancelScope() as scope:
            scope.cancel()
            await ref.cast(Sink.put, 1)
        assert await ref.call(Sink.read) == []
