"""`node.owner` and `node.owners`: the owners of a key that are alive."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config, Entity, call, cast
from clusterkit.errors import RingError
from clusterkit.testing.sim import simulate
from tests.core.clients.counters import client_of
from tests.sim.rings import form, form_at_once, members, until

KEYS = [f"user:{n}" for n in range(100)]


class Visits(Entity, kind="ring_visits"):
    def __init__(self):
        self.n = 0

    @cast
    def add(self):
        self.n += 1

    @call
    def get(self):
        return self.n


def ids(nodes):
    return [node.id for node in nodes]


def test_owners_are_those_of_the_ring_while_all_members_are_alive(sim_seed):
    async def main(sim):
        for node in await form(sim, "abcde"):
            for key in KEYS:
                assert node.owner(key) == node.ring.find(key)
                assert node.owners(key) == node.gossip.range(key)
                assert node.owners(key, 9) == node.gossip.range(key, 9)

    simulate(main, seed=sim_seed)


def test_a_dead_member_owns_nothing_until_it_is_back(sim_seed):
    async def main(sim):
        a, b, _ = await form(sim, "abc")
        await sim.crash("c")
        await until(lambda: {n.members.state("c") for n in (a, b)} == {"dead"}, 20)
        assert "c" in {a.ring.find(key).id for key in KEYS}
        for key in KEYS:
            living = [name for name in ids(a.gossip.range(key, 3)) if name != "c"]
            assert ids(a.owners(key)) == ids(b.owners(key)) == living
            assert a.owner(key).id == living[0]
            assert ids(a.owners(key, 1)) == living[:1]
        await sim.start("c")
        await until(lambda: a.members.state("c") == "alive", 20)
        assert all(a.owner(key) == a.ring.find(key) for key in KEYS)

    simulate(main, seed=sim_seed)


def test_a_new_process_in_a_partial_mesh_skips_dead_owners_at_once(sim_seed):
    """It has no link to most members, so it must believe the deaths that others report."""
    options = {"config": Config(full_mesh=4), "disk": True}

    async def expect_owners(node, names):
        await until(lambda: node.is_ready and len(members(node)) >= 9)
        await until(lambda: {node.owner(key).id for key in KEYS} == {*names}, 0.1)

    async def main(sim):
        a, *_ = await form_at_once(sim, "abcdefghi", **options)
        for name in "eg":
            await sim.crash(name, silent=True)
        nodes = sim.nodes.values()
        await until(lambda: all(len(n.members.alive()) == 7 for n in nodes), 60)
        assert {*"eg"} < {a.ring.find(key).id for key in KEYS}
        await sim.stop("c")
        await expect_owners(await sim.restart("c"), "abcdfhi")
        newcomer = await sim.start("n", seeds=[a.address], **options)
        await expect_owners(newcomer, "abcdfhin")

    simulate(main, seed=sim_seed)


def test_a_suspect_member_is_still_an_owner(sim_seed):
    async def main(sim):
        a, *_ = await form(sim, "abc")
        await sim.crash("c")
        await until(lambda: a.members.state("c") == "suspect", 20)
        assert all(a.owner(key) == a.ring.find(key) for key in KEYS)

    simulate(main, seed=sim_seed)


def test_a_member_that_has_shut_down_is_passed_over(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", on_exit="stay")
        await b.shutdown()
        await until(lambda: a.members.state("b") == "left", 20)
        assert a.ring.number_nodes() == 2
        assert {a.owner(key).id for key in KEYS} == {"a"}
        assert {a.owners(key) for key in KEYS} == {(a.info,)}

    simulate(main, seed=sim_seed)


def test_a_node_in_no_ring_knows_no_owner(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        await a.gossip.leave()
        for ask in (a.owner, a.owners):
            with pytest.raises(RingError, match="in no ring"):
                ask("user:1")
        with pytest.raises(ValueError, match="integer"):
            a.owners("user:1", 0)
        await trio.lowlevel.checkpoint()

    simulate(main, seed=sim_seed)


def test_a_new_client_trusts_a_lone_host_while_its_other_node_is_silent(sim_seed):
    async def main(sim):
        await sim.start("a", entities=[Visits])
        await sim.start("b")
        await sim.crash("b", silent=True)
        for number in range(1, 7):  # each client draws the order of its nodes
            with trio.fail_after(1):
                async with client_of(sim, "ab", f"script{number}") as client:
                    assert client.owner("home", kind="ring_visits").id == "a"
                    visits = client.entity(Visits, "home")
                    await visits.cast(Visits.add)
                    assert await visits.call(Visits.get) == number

    simulate(main, seed=sim_seed)
