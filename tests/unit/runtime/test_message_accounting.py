"""Every message is handled or counted, exactly once, wherever it is lost.

Each row of `FLOODS` overflows one place. Its function returns how many messages it
sent. That number must be equal to the messages that were handled and those that both
nodes have counted.
"""

from __future__ import annotations

import typing
from contextlib import suppress

import msgpack
import pytest
import trio

from clusterkit import Config, GenServer, call, cast, events, later
from clusterkit.errors import ClusterError, MailboxFull, OutboxFull
from clusterkit.events import Busy, Dropped, Undelivered
from clusterkit.wire import messages as m
from tests.promises import Promise
from tests.unit.nodes import alone, cut_off, hearing, pair, virtual
from tests.waiting import until

FLOOD = 200
FEW = {"outbox_messages": 20}
COUNTED = suppress(MailboxFull, OutboxFull)
"""Errors that the sending node counts as `busy`."""


class Drain(GenServer):
    """Counts the messages that reach a handler."""

    mailbox = 16
    handled = 0

    @cast
    async def put(self, value):
        type(self).handled += 1

    @cast
    async def crash(self, value):
        type(self).handled += 1
        await trio.sleep(0.01)
        raise ValueError("on purpose")

    @call
    async def ask(self, value):
        type(self).handled += 1

    @call
    async def slow(self, value):
        type(self).handled += 1
        await trio.sleep(0.3)

    @call
    async def ask_later(self, value):
        type(self).handled += 1
        return later()


class Raising(Drain):
    mailbox_policy = "raise"


class Dropping(Drain):
    mailbox_policy = "drop_oldest"


def fresh(base):
    """Return a subclass with its own count."""
    return type(base.__name__, (base,), {"handled": 0})


async def casts_at_once(a, b, target="x@b", event="put"):
    for i in range(FLOOD):
        with COUNTED:
            a.cast_nowait(target, event, i)
        if i % 40 == 39:
            await trio.sleep(0.01)
    return FLOOD


async def casts(a, b, target="x@b", event="put"):
    for i in range(FLOOD):
        with COUNTED:
            await a.cast(target, event, i)
    return FLOOD


async def calls(a, b, event="ask", timeout=1.0, count=FLOOD):
    async def ask(i):
        with suppress(ClusterError):  # counted by one of the nodes
            await a.call("x@b", event, i, timeout=timeout)

    async with trio.open_nursery() as nursery:
        for i in range(count):
            nursery.start_soon(ask, i)
    return count


async def paused(a, b, flood, **options):
    b.pause("x")
    sent = await flood(a, b, **options)
    b.resume("x")
    return sent


async def cast_to_a_paused_actor(a, b):
    return await paused(a, b, casts_at_once)


async def cast_to_a_paused_actor_here(a, b):
    return await paused(b, b, casts_at_once, target="x")


async def cast_and_wait_for_a_paused_actor(a, b):
    async def go_on():
        await trio.sleep(1)
        b.resume("x")

    b.pause("x")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(go_on)
        return await casts(a, b)


async def call_a_paused_actor(a, b):
    return await paused(a, b, calls, timeout=0.5)


async def cast_to_a_node_that_is_unreachable(a, b):
    await cut_off(a)
    sent = await casts_at_once(a, b)
    a.network.heal()
    return sent


async def cast_to_an_unknown_actor(a, b):
    return await casts(a, b, target="nobody@b")


async def cast_to_an_unknown_handler(a, b):
    return await casts(a, b, event="nothing")


async def cast_to_an_actor_that_crashes(a, b):
    for i in range(20):
        a.cast_nowait("x@b", "crash" if i == 5 else "put", i)
    return 20


async def cast_values_that_cannot_be_decoded(a, b):
    bad = msgpack.packb([m.CAST, "x", "put", [msgpack.ExtType(99, b"")], None])
    link = a.kernel.peers["b"]
    for _ in range(FLOOD):
        link.post(bad, m.CAST, "x")
    link.wake()
    return FLOOD


async def cast_to_a_link_that_is_dropped(a, b):
    await cut_off(a)
    for i in range(FLOOD):
        a.cast_nowait("x@b", "put", i)
    await a.kernel.disconnect("b", force=True)
    a.network.heal()
    return FLOOD


async def exceed_inbound_calls(a, b):
    return await calls(a, b, event="ask_later")


async def call_a_slow_actor(a, b):
    return await calls(a, b, event="slow", timeout=1.0, count=12)


async def give_up_queued_calls(a, b):
    b.pause("x")
    with trio.move_on_after(0.2):
        await calls(a, b, timeout=100.0, count=12)
    await trio.sleep(0.1)
    b.resume("x")
    return 12


async def give_up_queued_calls_of_an_actor_that_crashes(a, b):
    b.pause("x")
    a.cast_nowait("x@b", "crash", 1)
    with trio.move_on_after(0.2):
        await calls(a, b, timeout=100.0, count=12)
    await trio.sleep(0.1)
    b.resume("x")
    return 13


# The function, the actor, the config, and the reasons that must be counted.
FLOODS = {
    "mailbox, wait, at once": (cast_to_a_paused_actor, Drain, {}, {"mailbox_full"}),
    "mailbox, wait, patient": (cast_and_wait_for_a_paused_actor, Drain, {}, set()),
    "mailbox, raise": (cast_to_a_paused_actor, Raising, {}, {"mailbox_full"}),
    "mailbox, drop_oldest": (
        cast_to_a_paused_actor,
        Dropping,
        {},
        {"mailbox_oldest"},
    ),
    "own mailbox, wait": (cast_to_a_paused_actor_here, Drain, {}, {"mailbox_full"}),
    "own mailbox, drop_oldest": (
        cast_to_a_paused_actor_here,
        Dropping,
        {},
        {"mailbox_oldest"},
    ),
    "mailbox, calls": (
        call_a_paused_actor,
        Drain,
        {"inbound_calls": 1000},
        {"mailbox_full", "abandoned"},
    ),
    "outbox, wait": (cast_to_a_node_that_is_unreachable, Drain, FEW, {"outbox_full"}),
    "outbox, raise": (
        cast_to_a_node_that_is_unreachable,
        Drain,
        {**FEW, "outbox_policy": "raise"},
        {"outbox_full"},
    ),
    "outbox, drop_oldest": (
        cast_to_a_node_that_is_unreachable,
        Drain,
        {**FEW, "outbox_policy": "drop_oldest"},
        {"outbox_oldest"},
    ),
    "no actor": (cast_to_an_unknown_actor, Drain, {}, {"no_actor"}),
    "no handler": (cast_to_an_unknown_handler, Drain, {}, {"no_handler"}),
    "crash": (cast_to_an_actor_that_crashes, Drain, {}, {"actor_ended"}),
    "undecodable": (cast_values_that_cannot_be_decoded, Drain, {}, {"undecodable"}),
    "gone": (cast_to_a_link_that_is_dropped, Drain, {}, set()),
    "inbound calls": (
        exceed_inbound_calls,
        Drain,
        {"inbound_calls": 10},
        {"inbound_calls"},
    ),
    "slow": (call_a_slow_actor, Drain, {}, {"abandoned", "late_reply"}),
    "given up": (give_up_queued_calls, Drain, {}, {"abandoned"}),
    "given up, crash": (
        give_up_queued_calls_of_an_actor_that_crashes,
        Drain,
        {},
        {"abandoned"},
    ),
}


def counted(node):
    """Return how many messages a node has dropped or refused, without late answers."""
    seen = node.statistics()
    lost = seen.dropped | {"late_reply": 0}
    return sum(map(sum, (lost.values(), seen.busy.values(), seen.undelivered.values())))


def by_reason(heard, kind):
    counts = {}
    for event in heard:
        if type(event) is kind:
            counts[event.reason] = counts.get(event.reason, 0) + event.n
    return counts


async def settled(a, b):
    def quiet():
        links = [*a.kernel.links(), *b.kernel.links()]
        waiting = [p.mailbox for p in b.statistics().actors]
        return not sum(waiting) and all(x.outbox == x.unacked == 0 for x in links)

    await until(quiet)
    await trio.sleep(3)  # the last counts are published within a second


@Promise("lost-cast-leaves-trace")
@pytest.mark.parametrize("row", FLOODS)
@virtual
async def test_every_message_is_handled_or_counted_and_published_once(row):
    flood, base, config, reasons = FLOODS[row]
    cls = fresh(base)
    async with (
        pair(actors={"x": cls}, config=config) as (a, b),
        hearing(a) as at_a,
        hearing(b) as at_b,
    ):
        sent = await flood(a, b)
        await settled(a, b)
        assert cls.handled + counted(a) + counted(b) == sent
        found = set()
        for node, heard in ((a, at_a), (b, at_b)):
            seen = node.statistics()
            assert by_reason(heard, Dropped) == seen.dropped
            assert by_reason(heard, Busy) == seen.busy
            few = [e for e in heard if isinstance(e, (Dropped, Busy))]
            assert len(few) <= 20  # a flood of messages makes few events
            found |= seen.dropped.keys() | seen.busy.keys()
        assert found >= reasons
        lost = sum(e.n for e in at_a if isinstance(e, Undelivered))
        assert lost == sum(a.statistics().undelivered.values())


def test_every_reason_has_a_row_or_a_test_elsewhere():
    reasons = {*typing.get_args(events.DropReason), *typing.get_args(events.BusyReason)}
    flooded = set().union(*(row[3] for row in FLOODS.values()))
    # `expired` and `unread` have their own tests below. The reasons of streams are
    # tested in test_stream_peers, and `no_room`, which needs three nodes, in
    # tests/core/links/test_large_messages, `rejected` in test_middleware, and `overload` in
    # tests/entities/overload.
    elsewhere = {"late_chunk", "overrun", "no_room", "rejected", "overload"}
    assert reasons - flooded == {"expired", "unread", *elsewhere}


@virtual
async def test_a_call_that_timed_out_in_the_mailbox_is_counted():
    """The link is down until the timeout has passed, so no Cancel arrives."""
    cls = fresh(Drain)
    async with pair(actors={"x": cls}) as (a, b):
        b.pause("x")
        a.network.delay("a", "b", 0.2)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(calls, a, b, "ask", 0.5, 5)
            await trio.sleep(0.3)
            await cut_off(a)
            await trio.sleep(0.5)
            b.resume("x")
        await trio.testing.wait_all_tasks_blocked()
        assert b.statistics().dropped == {"expired": 5}
        assert cls.handled == 0
        a.network.heal()


@virtual
async def test_refused_calls_of_a_peer_that_reads_slowly_are_counted():
    class Minting(GenServer):
        handled = 0

        @call
        async def mint(self):
            type(self).handled += 1
            return b"x" * 5_000

    config = {"outbox_bytes": 50_000, "window_bytes": 10_000, "inbound_calls": 10}
    async with pair(actors={"x": Minting}, config=config) as (a, b):
        a.network.delay("a", "b", 0.2)

        async def ask():
            with COUNTED:
                await a.call("x@b", "mint", timeout=60)

        async with trio.open_nursery() as nursery:
            for _ in range(300):
                nursery.start_soon(ask)
                await trio.sleep(0.01)
        seen = b.statistics().busy
        assert seen["unread"] > 0
        assert Minting.handled + sum(seen.values()) == 300


@Promise("lost-cast-leaves-trace")
@virtual
async def test_the_last_counts_are_published_before_the_node_ends():
    async with alone(actors={"x": fresh(Drain)}) as node:
        seen = await node.events(Busy).__aenter__()
        node.pause("x")
        await casts_at_once(node, node, target="x")
        node.resume("x")
    assert [event.n async for event in seen] == [FLOOD - Drain.mailbox]


def test_counts_are_published_once_a_second_by_default():
    assert Config().refused_interval == 1.0
