"""`node.state`: keys reach every member despite faults."""

from __future__ import annotations

import pytest
import trio

from clusterkit.cluster.reserved_names import STATE
from clusterkit.config import Config
from clusterkit.errors import ClusterError, MessageTooLarge
from clusterkit.events import StateDeleted, StateUpdated
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import form, form_at_once, listening, members, until

SMALL_MESH = Config(full_mesh=5, idle_close=3.0)
"""A configuration in which a ring of a few nodes counts as a large one."""


def all_have(nodes, peer, key, value):
    return lambda: all(node.state.value(peer, key) == value for node in nodes)


def views(nodes):
    """Return the different views that nodes have of all keys, with their hashes."""
    return {
        (
            node.state._store.known.hashes.hash,
            str(
                {
                    p: {k: node.state.value(p, k) for k in node.state.keys(p)}
                    for p in sorted(node.state.peers())
                }
            ),
        )
        for node in nodes
    }


@Promise("node-changes-in-order")
@Promise("nodes-agree")
def test_all_members_see_sets_and_deletes(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abc")
        a, b, c = nodes
        async with listening(c, StateUpdated, StateDeleted) as received:
            b.state.set("your", "node")
            assert b.state.get("your") == "node"
            await until(all_have(nodes, "b", "your", "node"), 0.2)
            b.state.set("your", ["other", 1])
            await until(all_have(nodes, "b", "your", ["other", 1]), 0.2)
            assert b.state.delete("your")
            assert not b.state.delete("your")
            await until(all_have(nodes, "b", "your", None), 0.2)
        assert received == [
            StateUpdated("b", "your", "node"),
            StateUpdated("b", "your", ["other", 1]),
            StateDeleted("b", "your"),
        ]
        assert set(a.state.peers()) == set("abc")
        assert a.state.keys("b") == ()
        assert a.state.keys("nobody") == ()
        assert a.state.value("nobody", "key", 7) == 7

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_keys_set_before_a_meeting_spread_after_it(sim_seed):
    async def main(sim):
        a, b = await sim.start("a"), await sim.start("b")
        a.state.set("k", 1)
        b.state.set("k", 2)
        assert a.state.peers() == ("a",)
        await b.meet(a.address)
        await until(lambda: a.state.value("b", "k") == 2, 1.5)
        await until(lambda: b.state.value("a", "k") == 1, 1.5)

    simulate(main, seed=sim_seed)


def test_setting_the_same_value_publishes_no_event(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        a.state.set("k", {"x": 1})
        await until(lambda: b.state.value("a", "k") == {"x": 1}, 1)
        async with listening(b, StateUpdated) as received:
            a.state.set("k", {"x": 1})
            await trio.sleep(3)
        assert received == []

    simulate(main, seed=sim_seed)


def test_reading_returns_a_copy(sim_seed):
    async def main(sim):
        a, _b = await form(sim, "ab")
        value = [1]
        a.state.set("k", value)
        value.append(2)
        a.state.get("k").append(3)
        assert a.state.get("k") == [1]

    simulate(main, seed=sim_seed)


def test_a_key_is_deleted_after_its_ttl(sim_seed):
    async def main(sim):
        nodes = a, _b = await form(sim, "ab")
        a.state.set("k", 1, ttl=5)
        await until(all_have(nodes, "a", "k", 1), 1)
        await trio.sleep(3)
        a.state.set("k", 1, ttl=5)
        await trio.sleep(3.5)
        assert all_have(nodes, "a", "k", 1)()
        await trio.sleep(3)
        assert all_have(nodes, "a", "k", None)()
        a.state.set("k", 2, ttl=1)
        a.state.set("k", 3)
        await trio.sleep(3)
        assert all_have(nodes, "a", "k", 3)()

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_restart_drops_old_keys_and_keeps_new_ones(sim_seed):
    """In node-gossip, peers ignore a restarted node until it has written as much."""

    async def main(sim):
        nodes = await form(sim, "abc")
        a, b, c = nodes
        for n in range(50):
            b.state.set("old", n)
        b.state.set("both", "old")
        await until(all_have(nodes, "b", "both", "old"), 2)
        async with listening(c, StateUpdated, StateDeleted) as received:
            await sim.crash("b")
            b = await sim.restart("b")
            b.state.set("both", "new")
            await b.meet(a.address)
            nodes = [a, b, c]
            await until(all_have(nodes, "b", "both", "new"), 5)
            await until(all_have(nodes, "b", "old", None), 5)
            await trio.sleep(3)
        assert [e for e in received if e.key == "old"] == [StateDeleted("b", "old")]
        assert b.state.keys("b") == ("both",)

    simulate(main, seed=sim_seed)


def test_the_keys_of_a_removed_member_are_dropped(sim_seed):
    async def main(sim):
        nodes = a, b, c = await form(sim, "abc")
        b.state.set("k", 1)
        a.state.set("k", 2)
        await until(all_have(nodes, "b", "k", 1), 1)
        async with listening(c, StateDeleted) as received:
            await a.gossip.remove("b")
            await until(lambda: members(c) == "ac" and members(b) == "b")
            await until(lambda: c.state.keys("b") == (), 2)
            await trio.sleep(3)
        assert received == [StateDeleted("b", "k")]
        assert set(a.state.peers()) == set("ac")
        assert b.state.peers() == ("b",)
        assert b.state.keys("a") == ()
        assert b.state.get("k") == 1

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_keys_are_reconciled_after_a_partition(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abcd")
        sim.partition({"a", "b"}, {"c", "d"})
        for node in nodes:
            for n in range(20):
                node.state.set(f"k{n}", node.name)
        nodes[0].state.delete("k3")
        await trio.sleep(10)
        assert nodes[0].state.keys("c") == ()
        sim.heal()
        await until(lambda: len(views(nodes)) == 1, 10)
        assert len(nodes[2].state.keys("a")) == 19

    simulate(main, seed=sim_seed)


@Promise("node-changes-in-order")
def test_changes_that_were_missed_arrive_in_the_order_of_their_writes(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        a.state.set("gone", 0)
        await until(all_have([b], "a", "gone", 0))
        async with listening(b, StateUpdated, StateDeleted) as received:
            sim.partition({"a"}, {"b"})
            await until(lambda: a.members.state("b") == "dead", 20)
            for value, key in enumerate("zaymb"):
                a.state.set(key, value)
            a.state.delete("gone")
            a.state.set("a", "last")
            sim.heal()
            await until(all_have([b], "a", "a", "last"), 20)
            await trio.sleep(3)
        assert [event.key for event in received] == [*"zymb", "gone", "a"]

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_deletions_older_than_the_tombstones_still_reach_a_member(sim_seed):
    async def main(sim):
        config = Config(state_tombstone_ttl=20.0)
        nodes = a, _b, c = await form(sim, "abc", config=config)
        for n in range(10):
            a.state.set(f"k{n}", n)
        await until(all_have(nodes, "a", "k9", 9), 2)
        sim.partition({"a", "b"}, {"c"})
        for n in range(5):
            a.state.delete(f"k{n}")
        await trio.sleep(60)
        assert a.state._store.known.own.floor > 0
        sim.heal()
        await until(lambda: len(views(nodes)) == 1, 10)
        assert c.state.keys("a") == tuple(f"k{n}" for n in range(5, 10))

    simulate(main, seed=sim_seed)


def test_large_states_are_sent_in_many_messages(sim_seed):
    async def main(sim):
        nodes = a, b = await form(sim, "ab")
        sim.partition({"a"}, {"b"})
        for n in range(200):
            a.state.set(f"k{n}", bytes(1_000))
        sim.heal()
        await until(lambda: len(b.state.keys("a")) == 200, 10)
        await until(lambda: len(views(nodes)) == 1, 5)

    simulate(main, seed=sim_seed)


def test_changes_spread_through_a_large_ring(sim_seed):
    async def main(sim):
        nodes = await form_at_once(sim, "abcdefghijkl", config=SMALL_MESH)
        await trio.sleep(6)
        for node in nodes:
            node.state.set("k", node.name)
        await until(lambda: len(views(nodes)) == 1, 5)
        nodes[3].state.set("k", "news")
        await until(all_have(nodes, "d", "k", "news"), 2)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("small", [True, False], ids=["overlay", "mesh"])
def test_all_views_agree_in_the_end_despite_faults(sim_seed, small):
    """Nodes write, delete and crash while messages are delayed and links break."""

    async def main(sim):
        config = SMALL_MESH if small else Config()
        names = "abcdefgh" if small else "abcde"
        await form_at_once(sim, names, config=config, disk=True)
        sim.network.everywhere(delay=0.002, spread=0.01, loss=0.1)
        for n in range(200):
            name = sim.rng.choice(names)
            node = sim.nodes.get(name)
            what = sim.rng.random()
            if node is None:
                await sim.restart(name)
            elif what < 0.02:
                await sim.crash(name)
            elif what < 0.05:
                sim.cut(name, sim.rng.choice([n for n in names if n != name]))
            elif what < 0.3:
                node.state.delete(f"k{sim.rng.randrange(5)}")
            else:
                node.state.set(f"k{sim.rng.randrange(5)}", n)
            await trio.sleep(sim.rng.random() * 0.2)
        for name in names:
            if name not in sim.nodes:
                await sim.restart(name)
        nodes = list(sim.nodes.values())
        await sim.converged()
        await until(lambda: len(views(nodes)) == 1, 15)
        for node in nodes:
            assert node.state.ignored["invalid"] == 0
            for peer in nodes:
                own = {k: peer.state.get(k) for k in peer.state.keys(peer.name)}
                seen = node.state.keys(peer.name)
                assert {k: node.state.value(peer.name, k) for k in seen} == own

    simulate(main, seed=sim_seed)


def test_an_idle_cluster_sends_little(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abcdef")
        for node in nodes:
            node.state.set("k", node.name)
        await until(lambda: len(views(nodes)) == 1, 5)
        before = sim.network.statistics()
        await trio.sleep(20)
        after = sim.network.statistics()
        assert (after.bytes - before.bytes) / 20 / len(nodes) < 1_000
        # A round of anti-entropy takes three: call, answer, Ack. The rest is Pings.
        assert (after.segments - before.segments) / 20 / len(nodes) < 9

    simulate(main, seed=sim_seed)


def test_messages_of_other_nodes_are_rejected(sim_seed):
    async def main(sim):
        a, _b = await form(sim, "ab")
        stranger = await sim.start("s", ring="ring")
        await stranger.kernel.connect(a.address)
        for event, args in [("compare", [0]), ("digest", [[0]]), ("tell", [[]])]:
            with pytest.raises(ClusterError, match="only members"):
                await stranger.call(f"{STATE}@a", event, *args)
        assert a.state.ignored["foreign"] == 3
        assert set(a.state.peers()) == set("ab")

    simulate(main, seed=sim_seed)


def test_invalid_messages_are_rejected_and_counted(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        for event, args in [
            ("digest", [[99]]),
            ("tell", [[["b", 1, 0, 0, 0]]]),
            ("exchange", [[["b", 1, 0, 1, 0, [["k", 1, 5]]]], {}]),
            ("exchange", [[], {"b": [1]}]),
        ]:
            with pytest.raises(ClusterError):
                await b.call(f"{STATE}@a", event, *args)
        assert a.state.ignored["invalid"] == 4
        b.state.set("k", 1)
        await until(lambda: a.state.value("b", "k") == 1, 1)

    simulate(main, seed=sim_seed)


def test_a_node_corrects_false_values_of_its_keys(sim_seed):
    """Only the owner decides what its keys are, whatever a peer claims."""

    async def main(sim):
        nodes = a, b, c = await form(sim, "abc")
        c.state.set("k", "true")
        await until(all_have(nodes, "c", "k", "true"), 1)
        claim = ["c", c.incarnation, 0, 10_000, 0, [["k", 9_999, b"\xa3lie"]]]
        await b.call(f"{STATE}@a", "tell", [claim])
        assert a.state.value("c", "k") == "lie"
        await until(all_have(nodes, "c", "k", "true"), 5)
        c.state.set("k", "later")
        await until(all_have(nodes, "c", "k", "later"), 5)
        await until(lambda: len(views(nodes)) == 1, 5)

    simulate(main, seed=sim_seed)


def test_limits_for_keys_and_values_are_enforced(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(MessageTooLarge, match="32768"):
            a.state.set("k", bytes(33_000))
        for n in range(8):
            a.state.set(f"k{n}", bytes(32_000))
        with pytest.raises(MessageTooLarge, match="261120"):
            a.state.set("k8", bytes(32_000))
        for n in range(8):
            a.state.delete(f"k{n}")
        for n in range(500):
            a.state.set(f"k{n}", n)
        with pytest.raises(MessageTooLarge, match="500 keys"):
            a.state.set("one more", 1)
        a.state.set("k0", "instead")

    simulate(main, seed=sim_seed)


def test_nodes_that_meet_exchange_their_keys_at_once(sim_seed):
    async def main(sim):
        a, b = [await sim.start(name) for name in "ab"]
        a.state.set("k", 1)
        b.state.set("k", 2)
        await b.meet(a.address)
        await until(lambda: b.state.value("a", "k") == 1, 0.2)
        await until(lambda: a.state.value("b", "k") == 2, 0.2)
        await until(lambda: all(m.incarnation for m in a.members.all()), 0.1)

    simulate(main, seed=sim_seed)
