"""Discovery of nodes that move, restart, leave, are removed, or must stay apart."""

from __future__ import annotations

from math import inf

import pytest
import trio

from clusterkit import Config
from clusterkit.discovery import Beacons
from clusterkit.names import Address, NodeInfo
from clusterkit.runtime.shutdown.timetable import RING_SHARE
from clusterkit.testing.sim import simulate
from tests.sim.rings import Listed, at, members, until


async def found(sim, names, **options):
    """Start nodes that find each other; return them when all are in one ring."""
    nodes = [await sim.start(name, discover=True, **options) for name in names]
    await until(lambda: all(members(node) == names for node in nodes))
    return nodes


@pytest.mark.parametrize("silent", [False, True], ids=["reset", "silent"])
def test_a_node_that_restarts_at_another_port_is_found(sim_seed, silent):
    async def main(sim):
        a, _ = await found(sim, "ab")
        await sim.crash("b", silent=silent)
        b = await sim.restart("b", port=7099)
        await until(lambda: members(a) == members(b) == "ab")
        await until(lambda: {n.port for n in a.ring.nodes()} == {7022, 7099})

    simulate(main, seed=sim_seed)


def test_a_node_that_restarts_with_its_clock_set_back_is_found(sim_seed):
    async def main(sim):
        wall = sim.wall
        a = await sim.start("a", discover=True)
        sim.wall = lambda: wall() + 25
        b = await sim.start("b", discover=True)
        await until(lambda: members(a) == members(b) == "ab")
        await trio.sleep(5)
        await sim.crash("b")
        sim.wall = wall
        b = await sim.restart("b")
        await until(lambda: a.members.state("b") == "alive" and members(b) == "ab")
        await trio.sleep(10)
        assert a.members.state("b") == b.members.state("a") == "alive"

    simulate(main, seed=sim_seed)


def test_a_node_that_leaves_at_shutdown_is_found_after_a_restart(sim_seed):
    async def main(sim):
        a, _ = await found(sim, "ab", on_exit="leave")
        await sim.stop("b")
        await until(lambda: members(a) == "a")
        await trio.sleep(30)
        assert members(a) == "a"
        b = await sim.restart("b")
        await until(lambda: members(a) == members(b) == "ab")

    simulate(main, seed=sim_seed)


def test_a_dead_member_that_was_removed_is_found_after_a_restart(sim_seed):
    async def main(sim):
        config = Config(forget_after=20.0, remove_after=40.0)
        a, b, _ = await found(sim, "abc", config=config)
        await sim.crash("c")
        await trio.sleep(130)
        assert members(a) == members(b) == "ab"
        c = await sim.restart("c")
        await until(lambda: {members(n) for n in (a, b, c)} == {"abc"})

    simulate(main, seed=sim_seed)


def test_a_member_removed_during_a_partition_stays_out(sim_seed):
    async def main(sim):
        a, b, c = await found(sim, "abc")
        sim.partition({"c"}, {"a", "b"})
        await a.gossip.remove("c")
        await trio.sleep(30)
        sim.heal()
        await trio.sleep(60)
        assert (members(a), members(b), members(c)) == ("ab", "ab", "c")

    simulate(main, seed=sim_seed)


def test_clusters_on_one_lan_stay_apart(sim_seed):
    async def main(sim):
        one = await found(sim, "ab", cookie="x")
        two = await found(sim, "cd", cookie="y")
        three = await found(sim, "ef", cookie="x", ring="other")
        await trio.sleep(120)
        seen = ["".join(map(members, nodes)) for nodes in (one, two, three)]
        assert seen == ["ab" * 2, "cd" * 2, "ef" * 2]
        assert set(one[0].discovery.refused) == {"forged", "ring"}
        assert set(two[0].discovery.refused) == {"forged"}
        # Each beacon of another ring is counted once, though it arrives twice.
        ignored = three[0].discovery.refused["ring"]
        assert 2 * 100 < ignored < 2 * 150

    simulate(main, seed=sim_seed)


def test_nodes_between_two_cookies_find_each_other(sim_seed):
    async def main(sim):
        cookies = {"a": ["new", "old"], "b": ["old"], "c": ["old", "new"]}
        nodes = [
            await sim.start(name, discover=True, cookie=both)
            for name, both in cookies.items()
        ]
        await until(lambda: all(members(node) == "abc" for node in nodes))

    simulate(main, seed=sim_seed)


def test_encrypted_and_plain_beacons_do_not_mix(sim_seed):
    async def main(sim):
        hidden = Beacons(encrypt=True)
        nodes = [
            await sim.start(name, discover=discover)
            for name, discover in (("a", hidden), ("b", True), ("c", hidden))
        ]
        await trio.sleep(20)
        assert [members(node) for node in nodes] == ["ac", "b", "ac"]
        assert all(set(node.discovery.refused) == {"form"} for node in nodes)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("named", [True, False], ids=["named", "address"])
def test_a_node_that_has_left_is_not_met_by_a_node_that_finds_it(sim_seed, named):
    async def main(sim):
        b = await sim.start("b")
        await b.gossip.leave()
        there = NodeInfo.parse(at("b")) if named else Address("b", 7022)
        c = await sim.start("c", discover=Listed(there))
        await trio.sleep(30)
        assert (b.gossip.name, members(b), members(c)) == ("", "b", "c")
        assert c.discovery.refused["other_ring"]
        await b.gossip.join("ring")
        await until(lambda: members(b) == members(c) == "bc", 70)

    simulate(main, seed=sim_seed)


def test_a_new_node_at_the_address_of_a_former_member_is_found(sim_seed):
    async def main(sim):
        a = await sim.start("a", discover=Listed(Address("b", 7022)))
        await sim.start("b", on_exit="leave")
        await until(lambda: members(a) == "ab")
        await sim.stop("b")
        await until(lambda: members(a) == "a")
        await sim.start("c", host="b")
        await until(lambda: members(a) == "ac", 70)

    simulate(main, seed=sim_seed)


def test_a_source_knows_how_long_it_can_run_at_shutdown(sim_seed):
    left = []

    class Speaking(Listed):
        async def run(self, found, node):
            left.append(node.left())
            try:
                await trio.sleep_forever()
            finally:
                left.append(node.left())
                with trio.move_on_after(node.left(), shield=True):
                    await trio.sleep_forever()

    async def main(sim):
        a = await sim.start("a", discover=Speaking())
        await trio.sleep(1)
        began = sim.now
        await a.shutdown(timeout=2.0)
        assert sim.now - began <= 2.0

    simulate(main, seed=sim_seed)
    assert left == [inf, 2.0 * RING_SHARE / 2]


def test_a_node_with_beacons_is_dialled_before_a_long_list(
    sim_seed,
):
    async def main(sim):
        sim.network.host("dark")
        sim.crash_host("dark", silent=True)
        dead = [NodeInfo(f"n{i}", "dark", 1 + i) for i in range(500)]
        listed = Listed(*dead, *(NodeInfo.parse(at(name)) for name in "ab"))
        nodes = [
            await sim.start(name, discover=[listed, Beacons()]) for name in ("a", "b")
        ]
        # Each dead address takes half a second; eight are tried at a time.
        await until(lambda: all(members(node) == "ab" for node in nodes), 3)

    simulate(main, seed=sim_seed)
