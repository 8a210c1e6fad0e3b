"""Masters: the required number is chosen when members appear, crash or are cut off."""

from __future__ import annotations

from math import inf, nan

import pytest
import trio

from clusterkit import GenServer
from clusterkit.core.election import MAX_COUNTER, Epoch
from clusterkit.errors import ConfigError, MessageTooLarge, NodeDown
from clusterkit.events import Demotion, MasterDown, MasterUp, Promotion
from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import agree, form, listening, until

KINDS = (Promotion, Demotion, MasterUp, MasterDown)


def names(node):
    return [epoch.name for epoch in node.masters.all()]


def fill(node, value):
    for i in range(3000):
        node.state.set(f"{len(value)}.{i}", value)


async def form_candidates(sim, letters, weights=(), **options):
    """Form a ring of candidates with these weights in order; further ones get 1."""
    nodes = await form(sim, letters)
    weights = [*weights, *[1.0] * len(letters)]
    for node, weight in zip(nodes, weights, strict=False):
        node.masters.stand(weight=weight, **options)
    return nodes


@Promise("nodes-agree")
@pytest.mark.parametrize("required", [1, 2, 3])
def test_the_candidates_with_the_greatest_weights_are_chosen(sim_seed, required):
    async def main(sim):
        nodes = await form_candidates(sim, "abcd", [2, 4, 3, 1], required=required)
        began = sim.now
        await until(lambda: agree(nodes, required), 5)
        assert sim.now - began < 2
        assert set(names(nodes[0])) == set("bca"[:required])
        await trio.sleep(10)
        assert agree(nodes, required)
        assert len({e.counter for e in nodes[0].masters.all()}) >= 1

    simulate(main, seed=sim_seed)


@Promise("master-epochs")
@Promise("nodes-agree")
def test_another_master_is_chosen_after_a_crash(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abc", [3, 2, 1])
        a, b, c = nodes
        await until(lambda: agree(nodes, 1))
        first = a.masters.epoch
        async with listening(c, *KINDS) as at_c, listening(b, *KINDS) as at_b:
            await sim.crash("a")
            await until(lambda: agree([b, c], 1), 10)
        second = b.masters.epoch
        assert second > first
        assert at_c == [MasterDown("a", first), MasterUp("b", second)]
        assert at_b == [
            MasterDown("a", first),
            Promotion(second),
            MasterUp("b", second),
        ]

    simulate(main, seed=sim_seed)


def test_a_new_candidate_with_more_weight_does_not_replace_a_master(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abc", [3, 2, 1])
        await until(lambda: agree(nodes, 1))
        d = await sim.start("d", seeds=[nodes[0].address])
        d.masters.stand(weight=9)
        await trio.sleep(10)
        assert agree([*nodes, d], 1)
        assert names(d) == ["a"]

    simulate(main, seed=sim_seed)


def test_a_node_that_restarts_alone_does_not_replace_a_master(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abc", disk=True)
        for node in nodes:
            node.masters.stand()
        await until(lambda: agree(nodes, 1))
        (master,) = names(nodes[0])
        other = "a" if master != "a" else "b"
        async with listening(sim.nodes[master], *KINDS) as received:
            await sim.crash(other)
            await trio.sleep(10)
            sim.partition({other}, set("abc") - {other})
            back = await sim.restart(other)
            back.masters.stand(weight=9)
            await trio.sleep(1.5)
            sim.heal()
            await trio.sleep(10)
        assert names(back) == [master]
        assert received == []

    simulate(main, seed=sim_seed)


def test_with_0_required_only_promote_makes_masters(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abc", required=0)
        await trio.sleep(20)
        assert agree(nodes, 0)
        nodes[0].masters.promote()
        nodes[1].masters.promote()
        await trio.sleep(5)
        assert agree(nodes, 2)

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_promoted_node_replaces_the_earliest_master(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abc", [3, 2, 1])
        a, _, c = nodes
        await until(lambda: agree(nodes, 1))
        old = a.masters.epoch
        async with listening(a, Demotion) as received:
            new = c.masters.promote()
            assert c.masters.promote() == new  # it is one already
            await until(lambda: agree(nodes, 1), 0.5)
        assert names(a) == ["c"]
        assert new > old
        assert received == [Demotion(old, "superseded")]
        assert not a.masters.accepts(old)
        assert a.masters.accepts(new)
        assert a.masters.accepts(
            (new.counter + 1, "b")
        )  # its promotion is not known yet
        assert not a.masters.accepts(new)  # from now on
        assert not a.masters.accepts(old)

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_demoted_master_is_replaced_and_can_return(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abc", [3, 2, 1])
        a, b, _ = nodes
        await until(lambda: agree(nodes, 1))
        assert a.masters.demote()
        assert not a.masters.demote()
        await until(lambda: agree(nodes, 1), 3)
        assert names(a) == ["b"]
        await trio.sleep(10)
        assert names(a) == ["b"]
        assert b.masters.demote(permanent=True)
        await until(lambda: agree(nodes, 1), 3)
        assert names(a) == ["a"]
        a.masters.demote(permanent=True)
        await until(lambda: agree(nodes, 1), 3)
        assert names(a) == ["c"]
        await trio.sleep(10)
        nodes[2].masters.demote(permanent=True)
        await trio.sleep(10)
        assert agree(nodes, 0)  # no node is eligible
        a.masters.promote()
        await until(lambda: agree(nodes, 1), 1)

    simulate(main, seed=sim_seed)


def test_the_only_candidate_is_chosen_again_after_a_demotion(sim_seed):
    async def main(sim):
        a = await sim.start("a")
        a.masters.stand()
        await until(lambda: a.masters.is_master)
        a.masters.demote()
        await trio.sleep(4)
        assert not a.masters.is_master
        await until(lambda: a.masters.is_master, 3)

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_after_a_partition_the_extra_master_is_demoted(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "abcde", [5, 4, 3, 2, 1])
        await until(lambda: agree(nodes, 1))
        sim.partition({"a", "b"}, {"c", "d", "e"})
        left, right = nodes[:2], nodes[2:]
        await until(lambda: agree(left, 1) and agree(right, 1), 15)
        assert (names(nodes[0]), names(nodes[2])) == (["a"], ["c"])
        old, new = nodes[0].masters.epoch, nodes[2].masters.epoch
        sim.heal()
        began = sim.now
        await until(lambda: agree(nodes, 1), 10)
        assert sim.now - began < 3
        assert names(nodes[0]) == ["c"]
        assert all(node.masters.accepts(new) for node in nodes)
        assert not any(node.masters.accepts(old) for node in nodes)

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_an_epoch_known_from_a_message_only_is_overruled_for_all(sim_seed):
    async def main(sim):
        nodes = a, b, c = await form_candidates(sim, "abc")
        assert c.masters.promote().counter > 0
        short = c.masters.promote()
        c.masters.demote(permanent=True)  # before the others learn of its promotion
        assert a.masters.accepts(short)  # as if a message had arrived from c
        await until(lambda: agree(nodes, 1), 5)
        later = a.masters.all()[0]
        assert later > short
        assert all(node.masters.accepts(later) for node in (a, b, c))
        assert not any(node.masters.accepts(short) for node in (a, b, c))

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_master_that_crashes_at_once_does_not_block_the_next(sim_seed):
    async def main(sim):
        nodes = a, b, c = await form_candidates(sim, "abc")
        await until(lambda: a.masters._candidates.keys() == set("abc"))
        short = c.masters.promote()
        assert a.masters.accepts(short)
        await sim.crash("c")
        await until(lambda: agree(nodes[:2], 1), 15)
        assert all(node.masters.accepts(a.masters.all()[0]) for node in (a, b))

    simulate(main, seed=sim_seed)


@Promise("master-epochs")
def test_epochs_keep_growing_after_all_nodes_restart(sim_seed):
    async def main(sim):
        nodes = await form_candidates(sim, "ab")
        await until(lambda: agree(nodes, 1))
        old = nodes[0].masters.all()[0]
        await sim.crash("a")
        await sim.crash("b")
        await trio.sleep(60)
        nodes = [await sim.restart(name) for name in "ab"]
        await nodes[1].meet(nodes[0].address)
        for node in nodes:
            node.masters.stand()
        await until(lambda: agree(nodes, 1), 15)
        assert nodes[0].masters.all()[0] > old

    simulate(main, seed=sim_seed)


@Promise("master-epochs")
def test_terms_that_begin_in_the_same_instant_have_growing_epochs(sim_seed):
    async def main(sim):
        a, b = await form_candidates(sim, "ab", required=0)
        epochs = []
        for _ in range(3):
            epochs.append(b.masters.promote())
            b.masters.demote()
        sim.set_clock("a", -3600)
        await trio.sleep(1)  # it hears of these terms only after their end
        epochs.append(a.masters.promote())
        assert epochs == sorted(set(epochs))

    simulate(main, seed=sim_seed)


@Promise("master-epochs")
def test_an_epoch_grows_across_a_restart_within_milliseconds(sim_seed):
    async def main(sim):
        node, epochs = await sim.start("a"), []
        for _ in range(3):
            node.masters.stand()
            epochs.append(node.masters.promote())
            await trio.sleep(0.002)
            node = await sim.restart("a")
        assert epochs == sorted(set(epochs))

    simulate(main, seed=sim_seed)


@Promise("master-epochs")
def test_an_epoch_exceeds_the_earlier_ones_beyond_a_partition(sim_seed):
    async def main(sim):
        a, b = await form_candidates(sim, "ab", required=0)
        epochs = [a.masters.promote()]
        await until(lambda: agree([a, b], 1))
        sim.partition({"a"}, {"b"})
        for node in (a, a, b, a):
            node.masters.demote()
            await trio.sleep(0.002)
            epochs.append(node.masters.promote())
        assert epochs == sorted(set(epochs))

    simulate(main, seed=sim_seed)


@Promise("nodes-agree")
def test_a_node_that_is_not_a_candidate_sees_the_masters(sim_seed):
    async def main(sim):
        nodes = await form(sim, "abcd")
        *candidates, watcher = nodes
        for node in candidates:
            node.masters.stand(required=2)
        await until(lambda: agree(nodes, 2))
        assert watcher.masters.required == 2
        assert not watcher.masters.is_master
        with pytest.raises(ConfigError, match="not a candidate"):
            watcher.masters.promote()
        with pytest.raises(ConfigError, match="not a candidate"):
            watcher.masters.demote()
        candidates[0].masters.retire()
        candidates[1].masters.retire()
        await until(lambda: names(watcher) == ["c"], 5)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    "wrong",
    [
        {"weight": nan},
        {"weight": inf},
        {"weight": "1"},
        {"weight": True},
        {"weight": 10**400},
        {"required": -1},
        {"required": 1.0},
        {"required": True},
        {"required": 10_001},
        {"patience": -1},
        {"patience": nan},
        {"patience": inf},
        {"eligible": "no"},
    ],
    ids=str,
)
def test_invalid_settings_of_a_candidate_are_rejected(wrong):
    async def main(sim):
        a = await sim.start("a")
        with pytest.raises(ConfigError):
            a.masters.stand(**wrong)
        assert a.state.keys("a") == ()

    simulate(main)


@Promise("nodes-agree")
def test_a_node_whose_keys_are_full_can_become_master():
    async def main(sim):
        a = await sim.start("a")
        a.masters.stand()
        with pytest.raises(MessageTooLarge):
            fill(a, b"x" * 32_000)
        with pytest.raises(MessageTooLarge):
            fill(a, b"x" * 10)
        await until(lambda: a.masters.is_master)

    simulate(main)


def test_a_master_that_is_not_eligible_is_not_chosen_again(sim_seed):
    async def main(sim):
        a, b = await form_candidates(sim, "ab")
        await until(lambda: agree([a, b], 1))
        first, other = (a, b) if a.masters.is_master else (b, a)
        first.masters.stand(eligible=False)
        assert first.masters.is_master
        other.masters.promote()
        await until(lambda: agree([a, b], 1) and other.masters.is_master)
        await sim.crash(other.name)
        await trio.sleep(20)
        assert names(first) == []
        first.masters.promote()  # works although it is not eligible
        assert names(first) == [first.name]

    simulate(main, seed=sim_seed)


def test_a_node_that_shuts_down_is_no_longer_a_candidate():
    was_master = []

    class StaysCandidate(GenServer):
        """Tries to stay a candidate while its node shuts down."""

        async def terminate(self, reason):
            masters = self.node.masters
            for ask in (masters.stand, masters.promote, masters.demote):
                with pytest.raises(NodeDown, match="shutting down"):
                    ask()
            masters.retire()
            was_master.append(masters.is_master)

    async def main(sim):
        a, b = await form(sim, "ab", actors={"candidate": StaysCandidate})
        for node in (a, b):
            node.masters.stand(weight=2.0 if node is a else 1.0)
        await until(lambda: names(b) == ["a"])
        await sim.stop("a")
        assert was_master == [False]
        with pytest.raises(NodeDown):
            a.masters.stand()
        await until(lambda: names(b) == ["b"])

    simulate(main)


def test_rejected_settings_change_nothing(sim_seed):
    async def main(sim):
        a, b = await form_candidates(sim, "ab", patience=0)
        await until(lambda: agree([a, b], 1))
        first, other = (a, b) if a.masters.is_master else (b, a)
        first.masters.demote()
        for node in (first, other):
            with pytest.raises(ConfigError):
                node.masters.stand(weight=nan, patience=60)
        await until(lambda: names(first) == [other.name], 1)
        other.masters.demote(permanent=True)
        await trio.sleep(1)
        assert names(first) == []  # it still pauses after its demotion
        await until(lambda: names(other) == [first.name])

    simulate(main, seed=sim_seed)


def test_the_latest_patience_counts():
    async def main(sim):
        a = await sim.start("a")
        a.masters.stand(patience=60)
        await trio.sleep(10)
        assert not a.masters.is_master
        a.masters.stand(patience=2)
        await trio.sleep(1)
        a.masters.stand(patience=2, weight=3)  # the same patience goes on counting
        assert not a.masters.is_master
        await until(lambda: a.masters.is_master, 1.1)

    simulate(main)


def test_a_node_that_cannot_have_a_later_epoch_steps_down(sim_seed):
    async def main(sim):
        nodes = a, z = await form(sim, "az")
        a.masters.stand()
        highest = [1.0, True, MAX_COUNTER, 1, MAX_COUNTER]
        z.masters._announcements.announce("_master", highest)
        await until(lambda: names(a) == ["z"])
        async with listening(a, *KINDS) as received:
            epoch = a.masters.promote()
            await trio.sleep(5)
        assert not a.masters.is_master
        assert received == [Promotion(epoch), Demotion(epoch, "superseded")]
        assert {node.masters.all() for node in nodes} == {(Epoch(MAX_COUNTER, "z"),)}

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    "wrong",
    [
        None,
        5,
        (),
        [1],
        ["a", 1],
        [1, 2],
        [1, "a", 2],
        (True, "a"),
        (2**63, "b"),
        (0, "a"),
    ],
    ids=str,
)
def test_invalid_epochs_are_rejected(wrong):
    async def main(sim):
        a = await sim.start("a")
        a.masters.stand()
        await until(lambda: a.masters.is_master)
        assert not a.masters.accepts(wrong)
        assert a.masters.accepts(list(a.masters.epoch))

    simulate(main)


@pytest.mark.parametrize("busy", [False, True])
def test_a_master_that_shuts_down_steps_down_first(sim_seed, busy):
    class Slow(GenServer):
        async def terminate(self, _):
            await trio.sleep(5 * busy)

    async def main(sim):
        nodes = a, *others = await form_candidates(sim, "abc", [3, 2, 1])
        await until(lambda: agree(nodes, 1))
        await a.start("slow", Slow)
        epoch = a.masters.epoch
        async with listening(a, *KINDS) as received, trio.open_nursery() as nursery:
            nursery.start_soon(sim.stop, "a")
            await until(lambda: not a.masters.is_master)
            assert not others[0].masters.is_master
            await until(lambda: agree(others, 1), 2)
            assert names(others[0]) == ["b"]
        assert received[:2] == [Demotion(epoch, "ending"), MasterDown("a", epoch)]
        assert not a.masters.is_master

    simulate(main, seed=sim_seed)
