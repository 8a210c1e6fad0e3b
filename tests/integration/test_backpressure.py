"""Backpressure on real sockets: the policies of full mailboxes and outboxes.

`test_two_nodes.py` has the bursts to a mailbox with the default policy, `wait`.
"""

from __future__ import annotations

import pytest

from clusterkit.errors import MailboxFull, OutboxFull
from clusterkit.events import Busy, Dropped, Refused
from tests.waiting import until

from .nodes import Sink, got, linked, wired

QUICK = {"refused_interval": 0.05}


class Small(Sink):
    mailbox = 16


class Raising(Small):
    mailbox_policy = "raise"


class Dropping(Small):
    mailbox_policy = "drop_oldest"


async def test_with_raise_a_sender_gets_an_error_at_once():
    async with linked(actors={"sink": Raising}, config=QUICK) as (a, b):
        async with a.events(Busy) as events:
            b.pause("sink")
            for i in range(17):
                await a.cast("sink@b", "put", i)
            await until(lambda: a.kernel.peers["b"].choked)
            with pytest.raises(MailboxFull):
                await a.cast("sink@b", "put", 17)
            assert await anext(events) == Busy("mailbox_full", "b", "sink", 1)
        b.resume("sink")
        await until(lambda: not a.kernel.peers["b"].choked)
        await a.cast("sink@b", "put", "again")
        await until(lambda: got(b) == [*range(17), "again"])


async def test_with_drop_oldest_the_newest_messages_are_kept():
    async with linked(actors={"sink": Dropping}, config=QUICK) as (a, b):
        async with b.events(Dropped, Refused) as events:
            b.pause("sink")
            for i in range(5_000):
                await a.cast("sink@b", "put", i)
            seen = 0
            while seen < 5_000 - 16:
                event = await anext(events)
                assert (event.reason, event.actor) == ("mailbox_oldest", "sink")
                seen += event.n
        assert not a.kernel.peers["b"].choked
        b.resume("sink")
        await until(lambda: len(got(b)) == 16)
        assert got(b) == list(range(5_000 - 16, 5_000))
        assert b.statistics().dropped == {"mailbox_oldest": 5_000 - 16}


@pytest.mark.parametrize("policy", ["wait", "raise", "drop_oldest"])
async def test_a_full_outbox_follows_its_policy(policy):
    # A short timeout, since messages for an unreachable node remain at the end.
    hasty = {"drain_timeout": 0.1}
    config = {"outbox_messages": 50, "outbox_policy": policy, **QUICK, **hasty}
    refused = 0
    async with wired(config=config) as (a, b, wires):
        b.kernel.stop_accepting()
        for wire in wires:
            wire.frozen = True
            wire.cut()
        await until(lambda: not a.kernel.is_connected("b"))
        for i in range(200):
            try:
                a.cast_nowait("sink@b", "put", i)
            except OutboxFull:
                refused += 1
        statistics = a.statistics()
        if policy == "drop_oldest":
            assert (statistics.dropped, statistics.busy) == ({"outbox_oldest": 150}, {})
        else:
            assert (statistics.dropped, statistics.busy) == ({}, {"outbox_full": 150})
        assert refused == statistics.busy.get("outbox_full", 0)
        assert a.kernel.links()[0].outbox == 50
