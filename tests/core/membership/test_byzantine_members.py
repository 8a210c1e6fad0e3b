"""Byzantine members: nodes correct what a member claims falsely of others."""

from __future__ import annotations

from math import nan

import pytest

from clusterkit.config import Config
from clusterkit.core.replica import MAX_VERSION
from clusterkit.core.swim import ALIVE, DEAD, LEFT, MAX_RUMOUR
from clusterkit.core.validation import MAX_INCARNATION
from clusterkit.errors import ClusterError, DecodeError
from clusterkit.events import ActorGaveUp, ActorRestarted
from clusterkit.testing.sim import simulate
from tests.sim.rings import form, form_at_once, listening, until

MEMBERS = "_members@a"
STATE = "_state@a"
OVERLAY = Config(full_mesh=5, idle_close=3.0)
FALSE_VALUE = b"\xa3lie"


def states(nodes, name):
    return {node.members.state(name) for node in nodes}


def keys_of(nodes, name):
    return [{k: value_of(n, name, k) for k in n.state.keys(name)} for n in nodes]


def value_of(node, name, key):
    try:
        return node.state.value(name, key)
    except DecodeError:
        return DecodeError


def hashes(nodes):
    return {node.state._store.known.hashes.hash for node in nodes}


def test_invalid_arguments_do_not_crash_the_members_actor(sim_seed):
    async def main(sim):
        a, b = await form(sim, "ab")
        async with listening(a, ActorRestarted, ActorGaveUp) as received:
            for event, args in [
                ("probe", [[], 1.0]),
                ("probe", ["a", None]),
                ("probe", ["b", "1"]),
                ("probe", ["b", -1.0]),
                ("probe", ["b", nan]),
                ("reasons", [{}]),
                ("reasons", [["b"]]),
            ]:
                with pytest.raises(ClusterError) as refused:
                    await b.call(MEMBERS, event, *args)
                assert refused.value.code == "not_heard"
        assert received == []
        assert a.members.ignored["invalid"] == 7
        assert await b.call(MEMBERS, "probe", "nobody", 1.0) is False
        assert await b.call(MEMBERS, "reasons", "nobody") == []

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("state", [DEAD, LEFT])
@pytest.mark.parametrize("rumour", [0, MAX_RUMOUR - 1, MAX_RUMOUR])
@pytest.mark.parametrize("below", [0, 1])
def test_every_accepted_claim_can_be_refuted(sim_seed, state, rumour, below):
    """Otherwise one message could make a member dead for ever."""

    async def main(sim):
        nodes = a, b, c = await form(sim, "abc")
        claim = {"c": [MAX_INCARNATION - below, rumour, state, []]}
        with_room = (below, rumour) != (0, MAX_RUMOUR)
        if with_room:
            await b.call(MEMBERS, "tell", claim)
            assert a.members.state("c") != "alive"
        else:
            with pytest.raises(ClusterError):
                await b.call(MEMBERS, "tell", claim)
        await until(lambda: states(nodes, "c") == {"alive"}, 5)
        a.state.set("k", 1)
        await until(lambda: c.state.value("a", "k") == 1, 2)
        assert {node.members.ignored["invalid"] for node in (b, c)} == {0}

    simulate(main, seed=sim_seed)


def test_claims_with_the_highest_incarnation_are_refuted_each_time(sim_seed):
    async def main(sim):
        nodes = a, b, c = await form(sim, "abc", disk=True)
        for rumour in range(3):
            claim = {"c": [MAX_INCARNATION, rumour, DEAD, []]}
            await b.call(MEMBERS, "tell", claim)
            await until(lambda: states(nodes, "c") == {"alive"}, 5)
        await sim.crash("c")
        await until(lambda: states([a, b], "c") == {"dead"}, 10)
        c = await sim.restart("c")
        await until(lambda: states([a, b, c], "c") == {"alive"}, 5)

    simulate(main, seed=sim_seed)


def test_a_farewell_counts_only_for_its_sender(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        claim = {"c": [c.incarnation, 9, LEFT, []], "b": [b.incarnation, 7, LEFT, []]}
        await b.cast(MEMBERS, "farewell", claim)
        await until(lambda: a.members.ignored["invalid"] == 1, 1)
        assert states([a], "c") == {"alive"}
        assert states([a], "b") == {"alive"}
        await b.cast(MEMBERS, "farewell", {"b": [b.incarnation, 7, ALIVE, []]})
        await until(lambda: a.members.ignored["invalid"] == 2, 1)

    simulate(main, seed=sim_seed)


PARTS = {
    "a floor beyond all versions": lambda i, v: [i, 0, v, 2**40, []],
    "the highest floor": lambda i, v: [i, 0, v, MAX_VERSION, []],
    "a floor and a false value": lambda i, v: [i, 0, v, v + 1, [["k", v, FALSE_VALUE]]],
    "the next version": lambda i, v: [i, v, v + 1, 0, [["k", v + 1, FALSE_VALUE]]],
    "a deletion": lambda i, v: [i, v, v + 1, 0, [["k", v + 1]]],
    "the next incarnation": lambda i, _: [i + 1, 0, 1, 0, [["k", 1, FALSE_VALUE]]],
    "the highest version": lambda i, _: [
        i,
        0,
        MAX_VERSION,
        0,
        [["k", 1, FALSE_VALUE]],
    ],
    "the last incarnation": lambda *_: [
        MAX_INCARNATION,
        0,
        5,
        0,
        [["k", 1, FALSE_VALUE]],
    ],
    "the last but one incarnation": lambda *_: [
        MAX_INCARNATION - 1,
        0,
        5,
        0,
        [["k", 1, FALSE_VALUE]],
    ],
    "the last version of that": lambda *_: [
        MAX_INCARNATION - 1,
        0,
        MAX_VERSION,
        0,
        [],
    ],
    "an undecodable value": lambda i, v: [i, v, v + 1, 0, [["k", v + 1, b"\xc1"]]],
}


@pytest.mark.parametrize("claim", PARTS.values(), ids=PARTS)
def test_false_changes_of_a_nodes_keys_are_corrected(sim_seed, claim):
    async def main(sim):
        nodes = _a, b, c = await form(sim, "abc")
        c.state.set("k", "true")
        c.state.set("j", 1)
        c.state.set("x", 1)
        c.state.delete("x")
        await until(lambda: len(hashes(nodes)) == 1, 5)
        own = c.state._store.known.own
        await b.call(STATE, "tell", [["c", *claim(own.incarnation, own.version)]])
        truth = {"k": "true", "j": 1}
        await until(lambda: keys_of(nodes, "c") == [truth] * 3, 8)
        c.state.set("k", "later")
        await until(lambda: keys_of(nodes, "c") == [truth | {"k": "later"}] * 3, 5)
        await until(lambda: len(hashes(nodes)) == 1, 5)
        assert [node.state.ignored["invalid"] for node in nodes] == [0, 0, 0]

    simulate(main, seed=sim_seed)


def test_a_node_can_restart_after_a_claim_with_the_last_incarnation(sim_seed):
    async def main(sim):
        nodes = a, b, c = await form(sim, "abc", disk=True)
        claim = ["c", MAX_INCARNATION - 1, 0, 5, 0, [["k", 1, FALSE_VALUE]]]
        await b.call(STATE, "tell", [claim])
        c.state.set("k", 1)
        await until(lambda: keys_of(nodes, "c") == [{"k": 1}] * 3, 8)
        for value in (2, 3):
            c = await sim.restart("c")
            c.state.set("k", value)
            nodes = [a, b, c]
            truth = [{"k": value}] * 3
            await until(lambda nodes=nodes, t=truth: keys_of(nodes, "c") == t, 8)

    simulate(main, seed=sim_seed)


def test_invalid_answers_are_left_out_of_why(sim_seed):
    async def main(sim):
        a, b, c = await form(sim, "abc")
        for rows in (None, [{}], [{"age": "long ago", "what": "dead"}]):
            b.members._reasons.of = lambda _name, rows=rows: rows
            claim = {"c": [c.incarnation + 1, 0, DEAD, ["b"]]}
            await b.call(MEMBERS, "tell", claim)
            assert "b" not in await a.members.why("c")

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(
    ("config", "names"),
    [(Config(), "abcd"), (OVERLAY, "abcdefgh")],
    ids=["mesh", "overlay"],
)
def test_a_false_value_with_the_right_version_is_corrected(sim_seed, config, names):
    """A node that got the false value first sees no newer version to ask for."""

    async def main(sim):
        nodes = await form_at_once(sim, names, config=config)
        a, b, c = nodes[:3]
        c.state.set("k", "true")
        c.state.set("j", 1)
        truth = [{"k": "true", "j": 1}] * len(names)
        await until(lambda: keys_of(nodes, "c") == truth, 5)
        own = c.state._store.known.own
        claim = [
            "c",
            own.incarnation,
            0,
            own.version,
            0,
            [["k", own.version, FALSE_VALUE]],
        ]
        for _ in range(20):  # until the false value arrives before the true one
            # a forgets c's keys, as if it had just joined.
            a.state._store.known.forget("c")
            await b.call(STATE, "tell", [claim])
            if keys_of([a], "c") == [{"k": "lie"}]:
                break
        assert keys_of([a], "c") == [{"k": "lie"}]
        await until(lambda: keys_of(nodes, "c") == truth, 20)
        await until(lambda: len(hashes(nodes)) == 1, 5)

    simulate(main, seed=sim_seed)


def test_a_false_value_of_a_dead_node_disturbs_no_other_keys(sim_seed):
    """No node can correct it, but other nodes' keys still spread."""

    async def main(sim):
        a, b, c = await form(sim, "abc", disk=True)
        c.state.set("k", "true")
        await until(lambda: keys_of([a, b], "c") == [{"k": "true"}] * 2, 5)
        await sim.crash("c")
        await until(lambda: states([a, b], "c") == {"dead"}, 10)
        summary = a.state._store.known.replica("c").summary
        a.state._store.known.forget("c")
        claim = [
            "c",
            summary.incarnation,
            0,
            summary.version,
            0,
            [["k", 1, FALSE_VALUE]],
        ]
        await b.call(STATE, "tell", [claim])
        a.state.set("news", 1)
        b.state.set("news", 2)
        await until(lambda: b.state.value("a", "news") == 1, 3)
        await until(lambda: a.state.value("b", "news") == 2, 3)
        c = await sim.restart("c")
        await until(lambda: keys_of([a, b, c], "c") == [{}] * 3, 10)

    simulate(main, seed=sim_seed)
