"""Full mailboxes on another node: their senders are choked in time."""

from __future__ import annotations

from collections import deque

import pytest
import trio

from clusterkit import GenServer, call, cast, later
from clusterkit.errors import (
    CallTimeout,
    MailboxFull,
)
from clusterkit.events import Refused
from tests.promises import Promise
from tests.unit.nodes import hearing, pair, statistics_of, virtual
from tests.unit.servers import Sink, SmallSink
from tests.waiting import until


@Promise("backpressure")
@virtual
async def test_a_paused_actor_chokes_its_senders_and_loses_no_cast():
    async with pair(actors={"sink": Sink}) as (a, b):
        b.pause("sink")
        sent = []

        async def send():
            for i in range(20_000):
                await a.cast("sink@b", "put", i)
                sent.append(i)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(send)
            await trio.sleep(3)
            assert 8192 <= len(sent) < 16384
            assert "sink" in a.kernel.peers["b"].choked
            b.resume("sink")
        assert await a.call("sink@b", "read", timeout=100) == list(range(20_000))
        assert a.statistics().refused == {}
        assert statistics_of(b, "sink").dropped == 0


@Promise("backpressure")
@virtual
async def test_senders_of_the_smallest_casts_are_choked_in_time():
    class S(GenServer):
        n = 0

        @cast
        async def p(self):
            self.n += 1

        @call
        async def read(self):
            return self.n

    async with pair(actors={"s": S}) as (a, b):
        b.pause("s")
        async with trio.open_nursery() as nursery:

            async def send():
                for _ in range(20_000):  # more than the 16,384 that a mailbox takes
                    await a.cast("s@b", "p")

            nursery.start_soon(send)
            await trio.sleep(3)
            b.resume("s")
        assert await a.call("s@b", "read", timeout=100) == 20_000
        assert a.statistics().refused == {}


@virtual
async def test_a_choke_refuses_calls_and_cast_nowait_and_times_casts_out():
    async with pair(actors={"sink": SmallSink}) as (a, b):
        b.pause("sink")
        for i in range(9):
            a.cast_nowait("sink@b", "put", i)
        await trio.sleep(0.1)
        with pytest.raises(MailboxFull):
            a.cast_nowait("sink@b", "put", 9)
        with pytest.raises(MailboxFull):
            await a.call("sink@b", "read")
        began = trio.current_time()
        with pytest.raises(MailboxFull):
            await a.cast("sink@b", "put", 9)
        assert trio.current_time() - began == pytest.approx(5)
        b.resume("sink")
        await trio.sleep(0.1)
        assert await a.call("sink@b", "read") == list(range(9))


@virtual
async def test_a_choke_affects_one_actor_only():
    async with pair(actors={"sink": SmallSink, "other": SmallSink}) as (a, b):
        b.pause("sink")
        for i in range(9):
            a.cast_nowait("sink@b", "put", i)
        await trio.sleep(0.1)
        assert await a.call("other@b", "echo", 1) == 1
        await a.cast("other@b", "put", 2)
        assert await a.call("other@b", "read") == [2]


@virtual
async def test_a_call_at_twice_the_mark_gets_mailbox_full():
    async with pair(actors={"sink": SmallSink}) as (a, b):
        b.pause("sink")
        async with trio.open_nursery() as nursery:

            async def ask():
                with pytest.raises(MailboxFull):
                    await a.call("sink@b", "read")
                refused.append(1)

            refused = []
            for i in range(16):
                a.cast_nowait("sink@b", "put", i)
            # All in one frame, so that the Choke comes too late.
            for _ in range(3):
                nursery.start_soon(ask)
        assert len(refused) == 3
        assert statistics_of(b, "sink").mailbox == 16


@Promise("backpressure")
@Promise("cast-is-handled")
@virtual
async def test_casts_that_were_on_their_way_are_accepted_beyond_twice_the_mark():
    async with pair(actors={"sink": SmallSink}) as (a, b):
        b.pause("sink")
        async with hearing(a, Refused) as heard:
            for i in range(20):
                a.cast_nowait("sink@b", "put", i)
            await trio.sleep(3)
        assert heard == []
        b.resume("sink")
        await trio.sleep(0.1)
        assert await a.call("sink@b", "read") == list(range(20))


@Promise("backpressure")
@virtual
async def test_a_mailbox_counts_bytes_too():
    config = {"mailbox_bytes": 10_000}
    async with pair(actors={"sink": Sink}, config=config) as (a, b):
        b.pause("sink")
        for _ in range(12):
            a.cast_nowait("sink@b", "put", b"x" * 1000)
        await trio.sleep(0.1)
        assert "sink" in a.kernel.peers["b"].choked
        b.resume("sink")
        await trio.sleep(0.1)
        assert not a.kernel.peers["b"].choked


@Promise("backpressure")
@virtual
async def test_a_choke_ends_with_its_conversation():
    async with pair(actors={"sink": SmallSink}) as (a, b):
        b.pause("sink")
        for i in range(9):
            a.cast_nowait("sink@b", "put", i)
        await until(lambda: "sink" in a.kernel.peers["b"].choked)
        b.kernel.drop(b.kernel.peers["a"], "for the test")
        await until(lambda: a.kernel.links()[0].reconnects == 1)
        assert not a.kernel.peers["b"].choked
        a.cast_nowait("sink@b", "put", 9)
        await until(lambda: "sink" in a.kernel.peers["b"].choked)
        b.resume("sink")
        await until(lambda: not a.kernel.peers["b"].choked)


@virtual
async def test_calls_beyond_inbound_calls_get_mailbox_full():
    class Deferred(GenServer):
        @call
        async def ask(self):
            return later()

    async with pair(actors={"x": Deferred}, config={"inbound_calls": 10}) as (a, _):
        async with trio.open_nursery() as nursery:
            ended = deque()

            async def ask():
                try:
                    await a.call("x@b", "ask", timeout=2)
                except (MailboxFull, CallTimeout) as error:
                    ended.append(type(error))

            for _ in range(12):
                nursery.start_soon(ask)
        assert sorted(ended, key=str) == [CallTimeout] * 10 + [MailboxFull] * 2
