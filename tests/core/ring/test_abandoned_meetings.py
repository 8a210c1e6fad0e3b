"""Meetings that are cancelled or time out leave no link."""

from __future__ import annotations

import pytest
import trio

from clusterkit.errors import NodeDown, NotInRing
from clusterkit.testing.sim import simulate
from tests.sim.rings import at, form, links, members, until


def test_a_cancelled_meeting_stops_dialling(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        with trio.move_on_after(1):
            await a.meet(at("ghost"), timeout=30)
        assert a.kernel.links() == ()

    simulate(main, seed=sim_seed)


def test_a_meeting_cancelled_after_the_link_is_up_keeps_no_link(sim_seed):
    async def main(sim):
        a, b = await sim.start("a"), await sim.start("b")
        await a.kernel.connect(b.address)
        a.kernel.peers["b"].pinned = False
        b.gossip._membership.receive = lambda *_: []  # it never answers
        with trio.move_on_after(1):
            await a.meet(b.address, timeout=30)
        assert not a.kernel.peers["b"].pinned

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("by", ["seeds", "command"])
def test_a_node_that_leaves_its_ring_meets_nobody_any_more(sim_seed, by):
    async def main(sim):
        b = await sim.start("b")
        b.gossip._membership.receive = lambda *_: []  # it does not answer yet
        a = await sim.start("a", seeds=[at("b")] if by == "seeds" else [])
        async with trio.open_nursery() as nursery:
            if by == "command":
                nursery.start_soon(refused, a.meet, b.address)
            await until(lambda: a.kernel.is_connected("b"))
            await trio.sleep(0.1)
            await a.gossip.leave()
            del b.gossip._membership.receive
        await trio.sleep(10)
        assert (a.gossip.name, members(a), members(b)) == ("", "a", "b")

    async def refused(meet, address):
        with pytest.raises(NotInRing):
            await meet(address)

    simulate(main, seed=sim_seed)


def test_a_failed_meeting_stops_dialling(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(NodeDown):
            await a.meet(at("ghost"), timeout=3)
        assert a.kernel.links() == ()

    simulate(main, seed=sim_seed)


def test_a_meeting_cancelled_after_it_succeeded_keeps_the_member(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        with trio.CancelScope() as scope:
            scope.cancel()
            await a.meet(b.address)
        await trio.sleep(5)
        assert members(a) == "ab"
        assert links(a) == "b"

    simulate(main, seed=sim_seed)
