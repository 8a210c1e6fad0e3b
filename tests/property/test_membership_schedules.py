"""The ring's protocol under random schedules, and the need for each of its rules.

The same schedules run with a small model and with the real `Membership`.
`CLUSTERKIT_TEST_SCHEDULES` sets how many there are. A failure prints its seed and trace.
A test that takes `sim_seed` checks only the ring's promises.
"""

from __future__ import annotations

import os
from dataclasses import fields
from functools import partial
from random import Random

import pytest

from clusterkit.core.ring.membership import Membership
from tests.marks import schedule_seeds, some_long

from .membership_judge import AgreementJudge
from .membership_model import ModelNode, Rules
from .membership_split import SplitWorld
from .membership_world import RealNode, Weather, World

SCHEDULES = int(os.environ.get("CLUSTERKIT_TEST_SCHEDULES", "400"))

pytestmark = pytest.mark.timeout(120 + SCHEDULES / 10)

KINDS = {"real": (RealNode, 1), "model": (ModelNode, 4)}
"""The kinds of node, and how many times more schedules each can run."""

MILD = {
    "meet": ("meet",),
    "leave": ("meet", "leave"),
    "all": ("insert", "remove", "leave", "meet", "update"),
}
"""Operations of schedules in which nothing goes wrong, and more is guaranteed."""


def weather(seed, ops):
    return Weather.mild(seed, *MILD[ops]) if ops else Weather.foul(seed)


def assert_faultless(seed, make, ops=None):
    check(seed, World(seed, make, weather(seed, ops)))


def check(seed, world):
    if world.run().faults:
        story = "\n".join([str(world.weather), *world.trace, *world.faults])
        pytest.fail(f"seed {seed}\n{story}", pytrace=False)


@pytest.mark.full_cases
@pytest.mark.long
@pytest.mark.parametrize("kind", some_long(KINDS, "model"))
def test_no_write_is_lost_under_faults(kind):
    make, times = KINDS[kind]
    for seed in range(SCHEDULES * times):
        assert_faultless(seed, make)


@pytest.mark.full
@pytest.mark.parametrize("ops", [None, *MILD])
def test_views_agree_and_meetings_alone_end_in_one_ring(sim_seed, ops):
    for seed in schedule_seeds(sim_seed, SCHEDULES // 4 if ops else SCHEDULES):
        check(seed, World(seed, RealNode, weather(seed, ops), AgreementJudge))


@pytest.mark.long
@pytest.mark.parametrize("part", range(4))
def test_mutual_removals_dissolve_no_ring_and_a_meeting_keeps_both(sim_seed, part):
    for seed in schedule_seeds(sim_seed, SCHEDULES)[part::4]:
        check(seed, SplitWorld(seed))


def test_a_removal_survives_two_farewells_in_reverse_order():
    assert_faultless(2_184, RealNode)


def test_a_farewell_that_answers_a_meeting_does_not_bring_its_sender_back():
    assert_faultless(5_553_714_579, RealNode)


def test_a_meeting_does_not_undo_a_leave_beside_a_void_removal():
    assert_faultless(1_008_308, RealNode)


def test_a_removal_by_a_member_that_is_not_yet_known_counts():
    assert_faultless(1_057_324, RealNode)


@pytest.mark.parametrize(
    ("seed", "make"), [(1_019_272, RealNode), (1_037_470, ModelNode)]
)
def test_a_write_may_be_replaced_before_its_handover_is_confirmed(seed, make):
    assert_faultless(seed, make)


@pytest.mark.parametrize("seed", [1_086_861, 1_100_179])
def test_a_pending_meeting_may_win_over_its_peers_leave_and_removal(seed):
    assert_faultless(seed, RealNode)


def two_rings(*, had_joined, exits=("leave",)):
    """The ring of a and b lists e, which is not in it. e has left that of c and d."""
    world = World(0, RealNode, Weather())
    a, _, c, _, e = world.nodes.values()
    a.insert("b")
    c.insert("d")
    world.drain()
    world.cut = set() if had_joined else {"a", "b"}
    a.insert("e")
    world.drain()
    world.cut = {"a", "b"}
    c.insert("e")
    world.drain()
    if "leave" in exits:
        e.leave()
    for weight in range(1, 9):
        c.update("e" if "update" in exits else "d", weight)
    if "remove" in exits:
        c.remove("e")
        e.greet("c")
    world.drain()
    assert (a.lists(), c.lists(), e.lists()) == (set("abe"), set("cd"), {"e"})
    return world


def unite_unheard(world, pair):
    world.cut = {"e"}
    world.nodes[pair[0]].meet(pair[1])
    world.drain()


@pytest.mark.long_cases
@pytest.mark.parametrize("pair", ["ac", "ca"])
@pytest.mark.parametrize("exits", ["leave", "remove", "leave remove", "leave update"])
def test_a_meeting_does_not_bring_back_a_node_that_left_both_rings(pair, exits):
    world = two_rings(had_joined=True, exits=exits.split())
    unite_unheard(world, pair)
    world.restart("e", wiped=False)
    world.calm_down()
    assert [node.lists() for node in world.up()] == [*[set("abcd")] * 4, {"e"}]
    world.nodes["b"].insert("e")
    world.calm_down()
    assert all(node.lists() == set("abcde") for node in world.up())


@pytest.mark.long_cases
@pytest.mark.parametrize("pair", ["ac", "ca"])
@pytest.mark.parametrize("when", ["before", "after"])
def test_a_meeting_keeps_an_insert_that_its_node_has_not_heard_of(pair, when):
    world = two_rings(had_joined=when == "after")
    unite_unheard(world, pair)
    if when == "after":
        world.nodes["b"].remove("e")
        world.nodes["b"].insert("e")
    world.calm_down()
    assert all(node.lists() == set("abcde") for node in world.up())


@pytest.mark.long_cases
@pytest.mark.parametrize("messages", range(5))
def test_a_node_that_left_both_rings_can_meet_their_union_at_any_moment(messages):
    world = two_rings(had_joined=True, exits=("leave", "remove"))
    unite_unheard(world, "ac")
    world.cut = set()
    world.nodes["a"].greet("e")
    for _ in range(messages):
        world.hand(*world.wire.pop(0))
    world.nodes["e"].meet("a")
    world.calm_down()
    assert all(node.lists() == set("abcde") for node in world.up())


def test_a_farewell_is_confirmed_only_when_it_is_saved():
    world = World(0, RealNode, Weather(names="abc"))
    a, b, c = world.nodes.values()
    c.insert("b")
    c.insert("a")
    late = next(sent for sent in world.wire if sent[1] == "b")
    world.wire.clear()
    c.remove("a")
    world.wire.clear()
    c.leave()
    own_ring = b.ids
    world.drain()
    assert b.ids == own_ring
    assert c.owes()
    world.hand(*late)
    world.calm_down()
    assert not c.owes()
    assert not b.registers()[a.name][0].present


@pytest.mark.full_cases
@pytest.mark.long
@pytest.mark.parametrize("ops", MILD)
@pytest.mark.parametrize("kind", KINDS)
def test_leaves_and_meetings_succeed_without_faults(kind, ops):
    make, times = KINDS[kind]
    for seed in range(SCHEDULES * times // 4):
        assert_faultless(seed, make, ops)


@pytest.mark.parametrize("kind", KINDS)
def test_a_schedule_can_be_repeated(kind):
    once, again = (
        World(7, KINDS[kind][0], Weather.foul(7)).run().trace for _ in range(2)
    )
    assert once == again


@pytest.mark.long_cases
@pytest.mark.parametrize("seed", range(60))
def test_members_with_equal_states_exchange_only_digests(seed):
    world = World(seed, RealNode, Weather.foul(seed)).run()
    greet_all(world)
    clocks = [node.membership.clock for node in world.up()]
    assert greet_all(world) <= {"digest"}
    assert [node.membership.clock for node in world.up()] == clocks


def greet_all(world):
    """Let each node send a digest to each member it lists; return the kinds sent."""
    kinds = set()
    for node in world.up():
        for name in node.others():
            node.greet(name)
    while world.wire:
        kinds.add(world.wire[0][2][0])
        world.hand(*world.wire.pop(0))
    return kinds


@pytest.mark.long_cases
@pytest.mark.parametrize("seed", range(20))
def test_sequential_changes_are_not_a_conflict(seed):
    rng = Random(seed)
    world = World(seed, RealNode, Weather(names="abc"))
    world.nodes["a"].insert("b")
    world.nodes["a"].insert("c")
    world.calm_down()
    for _ in range(20):
        node = world.nodes[rng.choice("abc")]
        node.update(rng.choice("abc"), rng.randint(1, 9))
        world.calm_down()
    assert not any(node.conflicts for node in world.up())


# Without a rule, some schedule fails. The seeds were found by search, and only save
# time: the search continues from there.

FOUND = [
    ("left", None, 18),
    ("hand_over", None, 9),
    ("outlived", None, 2_897),
    ("once", None, 36_052),
    ("absorb", None, 139_689),
    ("join_ends_nothing", "meet", 7),
    ("awaited", "meet", 1_477),
    ("generation", "leave", 258),
    ("decline", "leave", 31),
    ("as_of_then", "leave", 1_191),
]


def first_fault(rules, ops, start):
    for seed in range(start, start + 20_000):
        make = partial(ModelNode, rules=rules)
        world = World(seed, make, weather(seed, ops)).run()
        if world.faults and not World(seed, ModelNode, world.weather).run().faults:
            return seed
    return None


@pytest.mark.parametrize(("rule", "ops", "start"), FOUND)
def test_model_fails_without_the_rule(rule, ops, start):
    assert first_fault(Rules(**{rule: False}), ops, start) is not None


def test_every_rule_is_shown_to_be_needed():
    assert {rule for rule, *_ in FOUND} == {field.name for field in fields(Rules)}


class Forgetful(dict):
    """A dict that stores nothing, in place of the rings that a node left."""

    def __setitem__(self, key, value):
        pass


class ForgetfulMembership(Membership):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self._local.left = Forgetful()


def test_membership_fails_if_it_forgets_the_rings_it_left():
    make = partial(RealNode, make=ForgetfulMembership)
    seeds = range(400)
    assert any(World(seed, make, Weather.foul(seed)).run().faults for seed in seeds)
