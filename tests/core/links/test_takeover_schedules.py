"""Links replace each other correctly under random schedules of faults.

Both sides dial, connections break at any byte, stay half open or can be opened by one
side only, messages are delayed and lost, and nodes crash and restart. The ledger checks
that every message is delivered, or its loss reported to the sender.
"""

from __future__ import annotations

from functools import partial

import trio

from clusterkit.testing.sim import simulate
from tests.promises import STRICT
from tests.sim.ledger import Ledger
from tests.sim.rings import at

from .schedules import Schedule


def test_messages_arrive_or_are_reported_under_random_faults(sim_seed):
    async def main(sim):
        async with trio.open_nursery() as nursery:
            await Schedule(Ledger(sim, nursery), sim.rng).run()
            nursery.cancel_scope.cancel()

    for part in range(10):
        simulate(main, seed=f"{sim_seed}/{part}")


def test_nodes_that_dial_each_other_at_once_agree_on_a_link(sim_seed):
    """Neither node knows the other, both dial, and the first messages must arrive."""

    async def main(sim):
        async with trio.open_nursery() as nursery:
            ledger = Ledger(sim, nursery)
            async with trio.open_nursery() as starting:
                for name in "ab":
                    starting.start_soon(ledger.start, name)
            async with trio.open_nursery() as talkers:
                for name, peer in ("ab", "ba"):
                    talkers.start_soon(ledger.talk, name, peer, 50)
            await ledger.settled()
            ledger.judge(lossless=True)
            if STRICT:
                assert sim.nodes["a"].kernel.links()[0].reconnects <= 1
            nursery.cancel_scope.cancel()

    for part in range(10):
        simulate(main, seed=f"{sim_seed}/{part}")


def test_a_link_that_is_dropped_and_opened_again_reports_all_losses(sim_seed):
    """A node is removed and inserted again while messages are on the way."""

    async def main(sim):
        async with trio.open_nursery() as nursery:
            ledger = Ledger(sim, nursery)
            for name in "ab":
                await ledger.start(name)
            a = sim.nodes["a"]
            async with trio.open_nursery() as talkers:
                for name, peer in ("ab", "ba"):
                    talk = partial(ledger.talk, name, peer, 300, pause=0.1)
                    talkers.start_soon(talk)
                for _ in range(10):
                    await a.gossip.insert(at("b"))
                    await trio.sleep(sim.rng.random())
                    await a.gossip.remove("b", force=sim.rng.random() < 0.7)
                    await trio.sleep(sim.rng.random())
            await ledger.settled()
            ledger.judge(given_up=True)
            nursery.cancel_scope.cancel()

    simulate(main, seed=sim_seed)
