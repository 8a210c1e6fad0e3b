"""The rules for sending casts hold in the middle of a burst."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import (
    ClusterError,
    EncodeError,
    MailboxFull,
    MessageTooLarge,
    NodeDown,
    OutboxFull,
)
from clusterkit.runtime.send.outbound import YIELD_EVERY
from clusterkit.trio_internals import DONE
from clusterkit.wire import messages as m
from tests.promises import Promise
from tests.unit.nodes import abandon, cut_off, link_of, pair, virtual

FIRST = list(range(20))
LARGE = bytes(100_000)


class Log(GenServer):
    def init(self):
        self.items = []

    @cast
    def put(self, item, times=1):
        self.items += [item] * times

    @cast
    def negate(self, item):
        self.items.append(-item)

    @call
    def all(self):
        return self.items


@asynccontextmanager
async def bursting(*, is_cut=False, **config):
    """Yield a node, and its reference whose casts of `FIRST` are in an open burst."""
    async with pair(actors={"x": Log, "y": Log}, config=config) as (a, _):
        await trio.sleep(0.1)
        if is_cut:
            await cut_off(a)
        ref = a.ref(Log, "x", at="b")
        for item in FIRST:
            await ref.cast(Log.put, item)
        assert len(a.kernel.peers["b"].outbox.burst) == link_of(a).outbox == len(FIRST)
        yield a, ref


@Promise("call-at-most-once")
@pytest.mark.parametrize(
    ("send", "added"),
    [
        (lambda _, ref: ref.cast(Log.negate, 7), [-7]),
        (lambda _, ref: ref.cast(Log.put, 7, 2), [7, 7]),
        (lambda _, ref: ref.cast(Log.put, 7, times=2), [7, 7]),
        (lambda _, ref: ref.cast(Log.put, LARGE), [LARGE]),
        (lambda _, ref: ref.cast(Log.put, [LARGE]), [[LARGE]]),
        (lambda _, ref: ref.cast_nowait(Log.put, 7) or DONE, [7]),
        (lambda a, _: a.proxy(Log, "x", at="b").put(7), [7]),
        (lambda a, _: a.cast("x@b", "put", 7), [7]),
        (lambda a, _: a.cast("y@b", "put", 7), []),
    ],
)
@virtual
async def test_another_cast_keeps_its_place(send, added):
    async with bursting() as (a, ref):
        await send(a, ref)
        await ref.cast(Log.put, "last")
        assert await ref.call(Log.all) == [*FIRST, *added, "last"]


@virtual
async def test_a_reply_stays_behind_the_burst():
    async with bursting() as (a, ref):
        link = a.kernel.peers["b"]
        link.open_calls[1] = record = [m.CALL, "x", "all", [], None, 1, 0]
        a._runtime.inbound_calls.reply(link, record, None)
        await ref.cast(Log.put, "last")
        assert [entry.kind for entry in link.outbox][len(FIRST) :] == [m.REPLY, m.CAST]


@Promise("cast-is-handled")
@virtual
async def test_a_value_is_sent_as_it_was_at_the_cast():
    async with bursting() as (_, ref):
        await ref.cast(Log.put, value := {"n": 1})
        value["n"] = 2
        assert await ref.call(Log.all) == [*FIRST, {"n": 1}]


@pytest.mark.parametrize(
    ("value", "error"),
    [
        (object(), EncodeError),
        ({range(2): 0}, EncodeError),
        pytest.param("x" * 5000, MessageTooLarge, id="long"),
    ],
)
@virtual
async def test_an_invalid_cast_raises_and_leaves_the_others(value, error):
    async with bursting(max_message=4096) as (_, ref):
        sending = ref.cast(Log.put, value)
        with pytest.raises(error):
            await sending
        assert await ref.call(Log.all) == FIRST


@virtual
async def test_a_cancelled_task_sends_nothing():
    async with bursting() as (_, ref):
        with trio.CancelScope() as scope:
            scope.cancel()
            await ref.cast(Log.put, "cancelled")
        assert scope.cancelled_caught
        assert await ref.call(Log.all) == FIRST


@pytest.mark.parametrize("has_trio", [False, True])
@virtual
async def test_another_thread_sends_nothing(has_trio):
    async with bursting() as (_, ref):

        async def send():
            await ref.cast(Log.put, "foreign")

        run = partial(trio.run, send) if has_trio else partial(send().send, None)
        with ThreadPoolExecutor() as pool, pytest.raises(ClusterError, match="thread"):
            pool.submit(run).result()  # blocks, so the burst stays open
        assert await ref.call(Log.all) == FIRST


@virtual
async def test_the_sender_gives_way():
    async with bursting() as (a, ref):
        for item in range(8 * YIELD_EVERY):
            await ref.cast(Log.put, item)
            assert link_of(a).outbox <= 2 * YIELD_EVERY


@virtual
async def test_a_choke_stops_the_next_cast():
    async with bursting() as (a, ref):
        a._runtime.inbound.deliver(a.kernel.peers["b"], [[m.CHOKE, "x", "raise"]], 10)
        with pytest.raises(MailboxFull):
            await ref.cast(Log.put, 0)


@pytest.mark.parametrize(
    ("limit", "most"), [({"outbox_messages": 50}, 50), ({"outbox_bytes": 4400}, 400)]
)
@virtual
async def test_the_limits_of_the_outbox_hold(limit, most):
    config = {"outbox_policy": "raise", "max_message": 4096, **limit}
    async with bursting(is_cut=True, **config) as (a, ref):
        for _ in range(most - len(FIRST)):
            await ref.cast(Log.put, 0)
        assert a._runtime.inbound_calls.room_for(a.kernel.peers["b"]) == 0
        with pytest.raises(OutboxFull):
            ref.cast_nowait(Log.put, 0)
        with pytest.raises(OutboxFull):
            await ref.cast(Log.put, 0)
        assert (link_of(a).outbox, link_of(a).outbox_bytes) == (most, 11 * most)


@Promise("undelivered-event")
@virtual
async def test_a_link_that_is_given_up_counts_each_cast_and_takes_no_more():
    async with bursting(is_cut=True) as (a, ref):
        a.kernel.peers["b"].give_up("unread")
        with pytest.raises(NodeDown):
            await ref.cast(Log.put, 0)
        assert a._runtime.inbound.undelivered == {"b": len(FIRST)}


@virtual
async def test_a_node_that_has_ended_takes_no_more():
    async with bursting(is_cut=True) as (a, ref):
        abandon(a)
    with pytest.raises(NodeDown):
        await ref.cast(Log.put, 0)


@Promise("cast-is-handled")
@virtual
async def test_casts_arrive_once_and_in_order_across_cuts():
    async with bursting(window_records=700) as (a, ref):
        for item in range(len(FIRST), 6000):
            await ref.cast(Log.put, item)
            if item % 1100 == 0:
                a.network.cut("a", "b")
                await trio.sleep(0.5)
        assert await ref.call(Log.all) == list(range(6000))
        assert link_of(a).reconnects == 5
