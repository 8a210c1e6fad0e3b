"""Commands that change the ring: what they do on the node and at other members."""

from __future__ import annotations

import itertools

import pytest
import trio

from clusterkit.errors import (
    AlreadyInRing,
    NotInRing,
    RingError,
)
from clusterkit.events import Left, Removed, RingChanged, Undelivered
from clusterkit.testing.sim import simulate
from tests.promises import Promise
from tests.sim.rings import (
    Collector,
    at,
    causes,
    form,
    links,
    listening,
    members,
    quiet,
    until,
)


@Promise("meeting-makes-one-ring")
def test_meeting_unites_two_nodes_in_one_ring(sim_seed):
    async def main(sim):
        a, b = await sim.start("a"), await sim.start("b")
        assert await a.meet(b.address)
        assert members(a) == "ab"
        await sim.converged()
        assert a.ring == b.ring
        assert b.ring.find("key") == a.ring.find("key")

    simulate(main, seed=sim_seed)


@Promise("meeting-makes-one-ring")
def test_meeting_unites_all_members_of_both_rings(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        c, d = await form(sim, "cd")
        await a.meet(c.address)
        await quiet(sim)
        assert members(d) == "abcd"

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_an_inserted_node_leaves_its_former_ring(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        c, d = await form(sim, "cd")
        await a.gossip.insert(c.address)
        await quiet(sim)
        assert [members(n) for n in (a, b, c, d)] == ["abc", "abc", "abc", "d"]

    simulate(main, seed=sim_seed)


def test_meeting_a_member_returns_false(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        assert await a.meet(b.address) is False

    simulate(main, seed=sim_seed)


def test_meeting_a_connected_member_at_another_address_changes_nothing():
    async def main(sim):
        a, b = await form(sim, "ab")
        assert await a.meet(at("b", 7099)) is False
        assert a.ring.nodes() == b.ring.nodes()
        assert b.address in {str(node) for node in a.ring.nodes()}

    simulate(main)


def test_a_node_cannot_meet_itself():
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(RingError, match="itself"):
            await a.meet(a.address)

    simulate(main)


def test_an_inserted_node_learns_its_ring(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        c = await sim.start("c")
        assert await a.gossip.insert(c.address, 3)
        await quiet(sim)
        assert members(c) == members(b) == "abc"
        assert {n.ring.weight("c") for n in (a, b, c)} == {3}

    simulate(main, seed=sim_seed)


def test_a_node_may_be_inserted_before_it_runs(sim_seed):
    async def main(sim):
        a, _ = await form(sim, "ab")
        await a.gossip.insert(at("c"))
        await trio.sleep(5)
        c = await sim.start("c")
        await quiet(sim)
        assert members(c) == "abc"

    simulate(main, seed=sim_seed)


def test_inserting_a_member_changes_nothing(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        before = a.gossip.clock
        assert await a.gossip.insert(b.address, 77) is False
        assert a.gossip.clock == before
        assert a.ring.weight("b") == 128

    simulate(main, seed=sim_seed)


def test_inserting_a_member_at_another_address_is_refused():
    async def main(sim):
        a, _ = await form(sim, "ab")
        with pytest.raises(RingError, match=r"7022.*7099"):
            await a.gossip.insert(at("b", 7099))

    simulate(main)


def test_minsert_inserts_only_nodes_that_are_not_members(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        c, d = await sim.start("c"), await sim.start("d")
        ticks = a.gossip.clock.get_count("a")
        assert await a.gossip.minsert([n.address for n in (a, b, c, d)], 5)
        assert a.gossip.clock.get_count("a") == ticks + 1
        await quiet(sim)
        assert members(d) == "abcd"
        assert b.ring.weights() == {"a": 128, "b": 128, "c": 5, "d": 5}

    simulate(main, seed=sim_seed)


def test_updating_an_absent_node_inserts_it(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        assert await b.gossip.update(at("c"), 4)
        await quiet(sim)
        assert a.ring.weight("c") == 4

    simulate(main, seed=sim_seed)


@Promise("ring-change-holds")
def test_an_update_without_a_weight_keeps_it(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        await a.gossip.update(b.address, 9)
        assert await a.gossip.update(b.address) is False
        assert a.ring.weight("b") == 9

    simulate(main, seed=sim_seed)


def test_an_update_without_a_change_publishes_no_event(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        async with (
            listening(a, RingChanged) as here,
            listening(b, RingChanged) as there,
        ):
            assert await a.gossip.update(b.address, 128) is False
            assert await a.gossip.insert(b.address) is False
            await quiet(sim)
        assert here == there == []

    simulate(main, seed=sim_seed)


def test_a_node_can_update_its_weight_but_not_its_address(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        assert await a.gossip.update(a.address, 5)
        with pytest.raises(RingError, match="listens on a@a:7022"):
            await a.gossip.update(at("a", 7099))
        await quiet(sim)
        assert b.ring.weight("a") == 5

    simulate(main, seed=sim_seed)


def test_a_member_corrects_a_wrong_address(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        await a.gossip.update(at("b", 7099))
        await quiet(sim)
        for node in (a, b, c):
            assert {n.id: n for n in node.ring.nodes()}["b"].port == 7022

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("weight", [0, -1, float("nan"), 1.5, True])
def test_an_invalid_weight_is_rejected(weight):
    async def main(sim):
        a = await sim.start("a")
        for operation in (a.gossip.insert, a.gossip.update):
            with pytest.raises(RingError):
                await operation(at("b"), weight)
        assert members(a) == "a"

    simulate(main)


@Promise("ring-change-holds")
def test_a_removed_node_learns_of_it_and_is_alone(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        async with listening(c, Removed) as received:
            assert await a.gossip.remove("c")
            await quiet(sim)
        assert received == [Removed("a")]
        assert [members(n) for n in (a, b, c)] == ["ab", "ab", "c"]
        assert [links(n) for n in (a, b, c)] == ["b", "a", ""]
        assert c.gossip.name == "ring"

    simulate(main, seed=sim_seed)


def test_mremove_removes_several_but_not_the_node_itself(sim_seed):
    async def main(sim):
        a, b, c, d = await form(sim, "abcd")
        assert await a.gossip.mremove(["a", "b", "c", "nobody"])
        await quiet(sim)
        assert [members(n) for n in (a, b, c, d)] == ["ad", "b", "c", "ad"]

    simulate(main, seed=sim_seed)


def test_removing_an_unknown_node_changes_nothing():
    async def main(sim):
        a = await sim.start("a")
        assert await a.gossip.remove("b") is False
        assert await a.gossip.mremove(["b", "c"]) is False

    simulate(main)


def test_a_node_cannot_remove_itself():
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(RingError, match="leave"):
            await a.gossip.remove("a")

    simulate(main)


@Promise("ring-change-holds")
def test_all_members_drop_a_node_that_leaves(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        async with listening(c, Left) as received:
            assert await c.gossip.leave()
            assert c.gossip.name == ""
            assert members(c) == "c"
            await quiet(sim)
        assert received[0].told in {"a", "b"}
        assert members(a) == members(b) == "ab"
        assert [links(n) for n in (a, b, c)] == ["b", "a", ""]

    simulate(main, seed=sim_seed)


def test_a_node_in_no_ring_rejects_ring_commands():
    async def main(sim):
        a = await sim.start("a")
        await a.gossip.leave()
        for operation in (
            a.gossip.leave(),
            a.gossip.insert(at("b")),
            a.gossip.update(at("b")),
            a.gossip.remove("b"),
            a.meet(at("b")),
        ):
            with pytest.raises(NotInRing):
                await operation

    simulate(main)


def test_a_node_can_be_in_one_ring_only():
    async def main(sim):
        a = await sim.start("a", ring="red")
        with pytest.raises(AlreadyInRing, match="red"):
            await a.gossip.join("blue")
        await a.gossip.leave()
        assert await a.gossip.join("blue")
        assert a.gossip.name == "blue"

    simulate(main)


def test_a_node_can_return_after_leave_with_join_and_meet(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        await c.gossip.leave()
        await c.gossip.join("ring")
        await c.meet(a.address)
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["abc"] * 3
        await a.gossip.update(c.address, 7)
        await quiet(sim)
        assert c.ring.weight("c") == 7

    simulate(main, seed=sim_seed)


def test_a_leave_that_no_member_confirmed_is_still_valid(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        sim.partition({"c"}, {"a", "b"})
        async with listening(c, Left) as received:
            await c.gossip.leave()
        assert received == [Left(None)]
        await trio.sleep(20)
        assert members(a) == members(b) == "abc"
        sim.heal()
        await until(lambda: members(a) == members(b) == "ab")
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["ab", "ab", "c"]

    simulate(main, seed=sim_seed)


def test_a_node_can_return_after_a_leave_that_no_member_confirmed(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        sim.partition({"c"}, {"a", "b"})
        await c.gossip.leave()
        await c.gossip.join("ring")
        sim.heal()
        await c.meet(b.address)
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["abc"] * 3

    simulate(main, seed=sim_seed)


@Promise("meeting-makes-one-ring")
def test_two_seeds_of_different_rings_are_united(sim_seed):
    async def main(sim):
        a, b = await sim.start("a"), await sim.start("b")
        c = await sim.start("c", seeds=[a.address, b.address])
        await sim.converged()
        await quiet(sim)
        assert [members(n) for n in (a, b, c)] == ["abc"] * 3

    simulate(main, seed=sim_seed)


@Promise("meeting-makes-one-ring")
def test_a_seed_is_tried_until_it_is_met(sim_seed):
    async def main(sim):
        b = await sim.start("b", seeds=[at("a")])
        await trio.sleep(100)
        a = await sim.start("a")
        await until(lambda: members(a) == members(b) == "ab")

    simulate(main, seed=sim_seed)


@Promise("meeting-makes-one-ring")
def test_nodes_with_each_other_as_seeds_form_one_ring(sim_seed):
    async def main(sim):
        names = "abcd"
        seeds = [at(name) for name in names]
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(lambda n=name: sim.start(n, seeds=seeds))
        await quiet(sim)
        assert {members(node) for node in sim.nodes.values()} == {"abcd"}

    simulate(main, seed=sim_seed)


def test_links_are_kept_to_the_members_only(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        await until(lambda: [links(n) for n in (a, b, c)] == ["bc", "ac", "ab"], 1)
        d = await sim.start("d")
        await a.gossip.insert(d.address)
        await quiet(sim)
        assert links(d) == "abc"
        await b.gossip.remove("a")
        await quiet(sim)
        assert [links(n) for n in (a, b, c, d)] == ["", "cd", "bd", "bc"]

    simulate(main, seed=sim_seed)


def test_remove_sends_queued_messages_first(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"list": Collector})
        sim.delay("a", "b", 0.05)
        for n in range(1000):
            a.cast_nowait("list@b", "add", n)
        assert await a.gossip.remove("b")
        await until(lambda: links(a) == "")
        assert await b.call("list", "all") == list(range(1000))

    simulate(main, seed=sim_seed)


def test_a_forced_remove_drops_queued_messages(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab", actors={"list": Collector})
        sim.delay("a", "b", 0.05)
        async with listening(a, Undelivered) as received:
            for _ in range(1000):
                a.cast_nowait("list@b", "add", bytes(1000))
            assert await a.gossip.remove("b", force=True)
            assert a.kernel.links() == ()
            await quiet(sim)
        arrived = len(await b.call("list", "all"))
        assert arrived < 200  # those that were on the wire already
        assert sum(event.n for event in received if event.actor == "list") == 1000

    simulate(main, seed=sim_seed)


@Promise("node-changes-in-order")
def test_every_change_is_published_once_and_in_order(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        async with (
            listening(a, RingChanged) as here,
            listening(b, RingChanged) as there,
        ):
            await a.gossip.insert(at("c"))
            await quiet(sim)
            await a.gossip.update(at("c"), 9)
            await quiet(sim)
            await a.gossip.update(at("c", 7099))
            await quiet(sim)
            await a.gossip.remove("c")
            await quiet(sim)
        assert causes(here) == ["insert", "update", "update", "remove"]
        assert causes(there) == ["merge"] * 4
        for received in (here, there):
            assert all(x.new == y.old for x, y in itertools.pairwise(received))

    simulate(main, seed=sim_seed)


def test_a_hook_can_change_the_ring_in_another_task(sim_seed):
    async def main(sim):
        a = await sim.start("a")

        async def hook(old, new):
            if "z" not in new:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(a.gossip.insert, at("z"))

        a.gossip.on_process(hook)
        with trio.fail_after(5):
            await a.gossip.insert(at("y"))
            await a.gossip.insert(at("w"))
        assert members(a) == "awyz"

    simulate(main, seed=sim_seed)


def test_the_ring_is_the_same_object_until_it_changes():
    async def main(sim):
        a, b = await form(sim, "ab")
        ring = a.ring
        await quiet(sim)
        assert a.ring is a.gossip.ring is ring
        await b.gossip.insert(at("x"))
        await quiet(sim)
        assert members(a) == "abx"
        assert a.ring is a.gossip.ring is not ring

    simulate(main)
