"""Who comes back after a removal, and who does not."""

from __future__ import annotations

import pytest
import trio

from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import form, members, until


async def remove_as_dead(sim, name):
    """Cut a node off, and let a remove it as `remove_after` does."""
    sim.partition({name})
    await until(lambda: sim.nodes["a"].members.state(name) == "dead", 30)
    await sim.nodes["a"].gossip.remove_dead(name)


@Promise("membership-is-stable")
def test_a_newcomer_whose_seed_was_removed_does_not_bring_it_back():
    async def main(sim):
        a = await sim.start("a")
        _, _, d = [await sim.start(name, seeds=[a.address]) for name in "bcd"]
        await trio.sleep(10)
        sim.partition({"d"})
        await trio.sleep(30)
        await a.gossip.remove("d")
        await trio.sleep(30)
        sim.heal()
        await sim.start("e", seeds=[a.address, d.address])
        await trio.sleep(30)
        assert (members(a), members(d)) == ("abce", "d")

    simulate(main, seed=1)  # e reaches d before d has learned of its removal


def test_a_node_that_has_rejoined_seeks_nobody_any_more():
    async def main(sim):
        a, c = await form(sim, "ac", disk=True)
        await remove_as_dead(sim, "c")
        sim.heal()
        await until(lambda: members(a) == "ac", 30)
        await sim.converged()
        await c.gossip.remove("a")
        await until(lambda: members(a) == "a")
        a = await sim.restart("a")
        await trio.sleep(10)
        assert (members(a), members(c)) == ("a", "c")

    simulate(main)


def test_a_rejoin_ends_when_the_node_is_back_through_another_member():
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        c = await sim.start("c")
        await a.gossip.leave()
        c.gossip._meetings.rejoin(a.info)  # as if a had told c just before
        await trio.sleep(1)
        await c.meet(b.address)
        await until(lambda: not c.gossip.seeking)
        a = await sim.restart("a")
        await trio.sleep(10)
        assert (members(a), members(c)) == ("a", "bc")

    simulate(main)


def test_a_node_rejoins_through_a_member_that_it_has_never_heard_of():
    async def main(sim):
        a, c = await form(sim, "ac")
        await remove_as_dead(sim, "c")
        b = await sim.start("b")
        await b.meet(a.address)
        await sim.stop("a")
        sim.heal()
        await b.kernel.connect(c.info)
        # A single request, since a source would repeat it and so bring c back.
        b.gossip._effects.submit(b.gossip._membership.meet("c", if_wanted=True))
        await until(lambda: members(b) == members(c) == "bc")

    simulate(main)


@pytest.mark.parametrize("pause", [0.1, 0, 0.9, 2])
def test_a_node_that_restarts_just_after_its_removal_joins_through_its_seeds(pause):
    async def main(sim):
        a, b = await form(sim, "ab", disk=True)
        await sim.start("c", disk=True, seeds=[a.address, b.address])
        await sim.converged()
        sim.delay("a", "b", 0.2)
        await sim.crash("c")
        await until(lambda: a.members.state("c") == b.members.state("c") == "dead", 30)
        await a.gossip.remove("c")
        await trio.sleep(pause)
        c = await sim.restart("c")
        await trio.sleep(10)
        assert members(a) == members(c) == "abc"

    simulate(main)
