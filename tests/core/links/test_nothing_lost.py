"""Many short schedules: every message arrives, or its loss is reported.

Links break in all ways, the network is partitioned, and nodes restart while two nodes
send each other casts and calls, some of them large. Each schedule is cheap, so that
there can be hundreds: their number finds rare bugs.
"""

from __future__ import annotations

from collections import Counter

import pytest
import trio

from clusterkit.testing.sim import simulate
from tests.sim.ledger import Ledger

from .schedules import FAULTS, Schedule

PARTS, EACH = 10, 20


@pytest.mark.parametrize("part", range(PARTS))
def test_messages_arrive_or_are_reported_in_short_schedules(sim_seed, part):
    for number in range(EACH):
        simulate(short, seed=f"{sim_seed}/{part}/{number}")


async def short(sim):
    """Run one schedule; return its ledger and its faults."""
    async with trio.open_nursery() as nursery:
        ledger = Ledger(sim, nursery)
        schedule = Schedule(ledger, sim.rng, steps=8, messages=12, large=0.05)
        await schedule.run()
        nursery.cancel_scope.cancel()
    return ledger, schedule.faults


def test_the_schedules_cover_all_faults_and_outcomes():
    """Otherwise their number would prove nothing."""
    ledgers, faults, sessions = [], set(), 0

    async def main(sim):
        nonlocal sessions
        ledger, some = await short(sim)
        ledgers.append(ledger)
        faults.update(some)
        for node in sim.nodes.values():
            sessions += sum(link.reconnects for link in node.kernel.links())

    for number in range(40):
        simulate(main, seed=f"0/0/{number}")
    outcomes = sum((ledger.outcomes for ledger in ledgers), Counter())
    assert {"answered", "unknown", "not sent"} <= outcomes.keys()
    reported = sum(sum(sender.undelivered.values()) for sender in senders(ledgers))
    assert (reported > 0, sessions > 100, outcomes["answered"] > 200) == (True,) * 3
    assert faults == set(FAULTS)


def senders(ledgers):
    return [sender for ledger in ledgers for sender in ledger.senders.values()]
