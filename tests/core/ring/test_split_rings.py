"""Removals during a partition: what the heal and a meeting make of them."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Config
from clusterkit.events import Removed
from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import at, form, listening, members, quiet, until

LINKS_END = 45.0
"""Virtual seconds of a partition after which no gossip from before it arrives any more."""


async def cut(sim, *sides):
    """Partition the nodes, and wait until each finds the other side dead."""
    sim.partition(*map(set, sides))
    views = {name: set(side) for side in sides for name in side}
    await until(
        lambda: views == {n: set(sim.nodes[n].members.alive()) for n in views}, 60
    )


def rings(sim):
    return sorted({members(node) for node in sim.nodes.values()})


@pytest.mark.parametrize("small", ["d", "de"])
@pytest.mark.parametrize("removal", ["none", "command", "automatic"])
@pytest.mark.parametrize("way_back", ["ad", "db", "seeds", "restarts"])
def test_a_cut_off_side_dissolves_no_ring(sim_seed, small, removal, way_back):
    async def main(sim):
        options = {"config": Config(remove_after=3)} if removal == "automatic" else {}
        if way_back == "seeds":
            options["seeds"] = [at("a"), at("d")]
        a, b, _, d, *_ = await form(sim, "abc" + small, disk=True, **options)
        await quiet(sim)
        await cut(sim, "abc", small)
        for name in "abc":
            await d.gossip.remove(name)
        if removal == "command":
            await a.gossip.mremove(small)
        if way_back == "restarts":
            for name in "acd":
                await sim.crash(name)
                await sim.restart(name)
        await trio.sleep(20 if way_back != "db" else 1)
        async with listening(b, Removed) as expelled:
            sim.heal()
            await trio.sleep(20)
            if way_back != "seeds":
                assert rings(sim) == ["abc", small]
                one, other = "cd" if way_back == "restarts" else way_back
                assert await sim.nodes[one].meet(at(other))
            await quiet(sim)
        assert (rings(sim), expelled) == (["abc" + small], [])

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
@pytest.mark.parametrize("outage", ["crash", "pause", "partition"])
def test_a_stale_node_does_not_bring_back_a_removed_majority(sim_seed, outage):
    async def main(sim):
        a, *_ = await form(sim, "abcd", disk=True, seeds=[at("a")])
        await quiet(sim)
        if outage == "crash":
            await sim.crash("b")
        elif outage == "pause":
            sim.pause("b")
        else:
            sim.partition({"b"}, set("acd"))
        for name in "cd":
            await sim.crash(name, silent=True)
        await until(lambda: a.members.alive() == ("a",), 60)
        await a.gossip.mremove("bcd")
        await trio.sleep(20)
        sim.heal()
        if outage == "crash":
            await sim.restart("b")
        elif outage == "pause":
            sim.resume("b")
        await trio.sleep(20)
        await a.meet(at("b"))
        await quiet(sim)
        assert rings(sim) == ["ab"]

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
@pytest.mark.parametrize("pair", ["ad", "da"])
def test_a_meeting_keeps_a_member_that_the_other_ring_once_removed(sim_seed, pair):
    async def main(sim):
        a, *_ = await form(sim, "abc")
        await sim.crash("c")
        await a.gossip.remove("c")
        c = await sim.restart("c")
        await c.meet((await sim.start("d")).address)
        await sim.nodes[pair[0]].meet(at(pair[1]))
        await quiet(sim)
        assert rings(sim) == ["abcd"]

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
def test_a_removed_node_does_not_expel_members_through_its_neighbour(sim_seed):
    async def main(sim):
        a, _, _, d, _ = await form(sim, "abcde")
        await cut(sim, "abc", "de")
        await a.gossip.remove("d")
        await d.gossip.mremove("ab")
        await trio.sleep(15)
        sim.heal()
        await trio.sleep(20)
        assert all(members(sim.nodes[name]).startswith("abc") for name in "abc")

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
@pytest.mark.parametrize(("seconds", "seed"), [(3, 0), (10, 2)])
def test_gossip_that_was_queued_in_a_partition_dissolves_no_ring(seconds, seed):
    async def main(sim):
        *_, d = await form(sim, "abced")
        await trio.sleep(3)
        sim.partition(set("abce"), {"d"})
        await trio.sleep(seconds)
        for name in "abc":
            await d.gossip.remove(name)
        await trio.sleep(1)
        sim.heal()
        await trio.sleep(12)
        assert all(set(members(sim.nodes[name])) >= set("abce") for name in "abce")

    simulate(main, seed=seed)


def test_a_removal_warns_only_on_the_smaller_side(caplog):
    async def main(sim):
        a, _, c = await form(sim, "abc")
        await cut(sim, "ab", "c")
        await a.gossip.remove("c")
        await c.gossip.remove("nobody")
        assert "removed_by_minority" not in caplog.text
        await c.gossip.remove("a")
        assert "reaches only 1 of 3 members" in caplog.text

    simulate(main)


async def split_in_two(sim):
    """Return five nodes, after the sides abc and de have removed each other."""
    a, _, _, d, _ = nodes = await form(sim, "abcde", disk=True)
    await cut(sim, "abc", "de")
    await a.gossip.mremove("de")
    await d.gossip.mremove("abc")
    await trio.sleep(LINKS_END)
    sim.heal()
    assert await settled_rings(sim) == ["abc", "de"]
    return nodes


async def settled_rings(sim):
    await quiet(sim)
    return rings(sim)


@Promise("meeting-makes-one-ring", "membership-is-stable")
def test_a_node_that_has_left_one_side_brings_no_removals_to_the_other(sim_seed):
    """Its only fellow member is dead, so it still has the last state of its side."""

    async def main(sim):
        a, *_, e = await split_in_two(sim)
        await sim.crash("d")
        ring = e.gossip.name
        await e.gossip.leave()
        await e.gossip.join(ring)
        await a.meet(e.address)
        assert await settled_rings(sim) == ["abce"]

    simulate(main, seed=sim_seed)


@Promise("meeting-makes-one-ring", "membership-is-stable")
def test_the_removals_of_a_node_that_has_changed_sides_stay_void(sim_seed):
    async def main(sim):
        a, *_, d, e = await split_in_two(sim)
        await e.gossip.remove("d")
        assert await settled_rings(sim) == ["abc", "d", "e"]
        await a.meet(d.address)
        assert await settled_rings(sim) == ["abcd", "e"]
        await a.meet(e.address)
        assert await settled_rings(sim) == ["abcde"]

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
def test_a_removal_outlives_a_deploy_of_the_node_that_made_it(sim_seed):
    """The cut-off node d has merely missed that b removed c. b has not changed sides."""

    async def main(sim):
        a, b, _, d = await form(sim, "abcd")
        await sim.crash("c")
        await cut(sim, "ab", "d")
        await d.gossip.remove("a")
        await b.gossip.mremove("cd")
        await until(lambda: members(a) == "ab")
        await sim.stop("b")
        await until(lambda: members(a) == "a")
        await sim.start("b", seeds=[a.address])
        await until(lambda: members(a) == "ab")
        await trio.sleep(LINKS_END)
        sim.heal()
        await d.meet(a.address)
        assert await settled_rings(sim) == ["abd"]

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_removal_outlives_the_leaves_of_all_members_that_know_it(sim_seed):
    """Only the state that b could not hand over to d has the removal of c."""

    async def main(sim):
        a, b, _, d = await form(sim, "abcd", disk=True)
        await sim.crash("c")
        await cut(sim, "ab", "d")
        await a.gossip.remove("c")
        await a.gossip.leave()
        await sim.stop("a")
        await until(lambda: members(b) == "bd")
        ring = b.gossip.name
        await b.gossip.leave()
        await trio.sleep(LINKS_END)
        sim.heal()
        await b.gossip.join(ring)
        assert members(d) == "abcd"
        await b.meet(d.address)
        assert await settled_rings(sim) == ["bd"]

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_a_node_that_returns_brings_the_removal_that_only_it_knows(sim_seed):
    async def main(sim):
        a, *_ = await form(sim, "abcd", disk=True)
        await sim.crash("c")
        await cut(sim, "a", "bd")
        ring = a.gossip.name
        await a.gossip.remove("c")
        await a.gossip.leave()
        for name in "bd":
            await sim.crash(name)
        await trio.sleep(LINKS_END)
        sim.heal()
        await a.gossip.join(ring)
        b = await sim.restart("b")
        assert members(b) == "abcd"
        await a.meet(b.address)
        assert await settled_rings(sim) == ["abd"]

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
@pytest.mark.parametrize("inserts", [["d", "e"], ["e", "d"], ["de"]], ids=" ".join)
def test_the_nodes_of_one_side_are_inserted_into_the_other(sim_seed, inserts):
    async def main(sim):
        a, *_, e = await split_in_two(sim)
        if len(inserts) > 1:
            await e.gossip.remove("d")
            await quiet(sim)
        for names in inserts:
            await a.gossip.minsert(map(at, names))
            await quiet(sim)
        assert rings(sim) == ["abcde"]

    simulate(main, seed=sim_seed)


async def replace_small_side(sim, generations):
    """Split a ring, and replace de by each group of nodes in turn."""
    await split_in_two(sim)
    old = "de"
    for new in generations:
        for name in new:
            await (await sim.start(name)).meet(at(old[0]))
        await quiet(sim)
        for name in old:
            await sim.nodes[name].gossip.leave()
            await sim.stop(name)
        old = new
    assert await settled_rings(sim) == ["abc", old]


@Promise("meeting-makes-one-ring", "membership-is-stable")
@pytest.mark.parametrize("generations", ["mn", "xy mn", "xy de"])
@pytest.mark.parametrize("asker", ["old", "new"])
def test_a_meeting_with_a_replaced_side_expels_nobody(sim_seed, generations, asker):
    async def main(sim):
        await replace_small_side(sim, generations.split())
        new = generations[-2:]
        one, other = ("a", new[0]) if asker == "old" else (new[0], "a")
        async with listening(sim.nodes["b"], Removed) as expelled:
            assert await sim.nodes[one].meet(at(other))
            assert (await settled_rings(sim), expelled) == (["abc" + new], [])

    simulate(main, seed=sim_seed)


@Promise("membership-is-stable")
@pytest.mark.parametrize("pair", ["am", "ma"])
def test_a_seed_on_a_replaced_side_is_refused_until_a_meeting(sim_seed, pair, caplog):
    async def main(sim):
        await replace_small_side(sim, ["mn"])
        node = sim.nodes[pair[0]]
        node.gossip.seek([at(pair[1])])
        await until(lambda: f"would expel a, b, c; `meet` {pair[1]}" in caplog.text)
        await trio.sleep(20)
        assert rings(sim) == ["abc", "mn"]
        await node.meet(at(pair[1]))
        assert await settled_rings(sim) == ["abcmn"]

    simulate(main, seed=sim_seed)
