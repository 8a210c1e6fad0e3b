"""Written histories of the ring's model. Most ask for more than the promises.

`World.play` explains their steps.
"""

from __future__ import annotations

import pytest

from .promise_rules import (
    RULES,
    meets_union,
    no_conflicts,
    only_digests,
    two_rings,
    unite_unheard,
)
from .promise_world import assert_faultless, written


def test_a_removal_survives_two_farewells_in_reverse_order():
    RULES["a farewell is confirmed only when it is saved"].check()


def test_a_farewell_that_answers_a_meeting_does_not_bring_its_sender_back():
    RULES["a node that has left both united rings stays out"].check()


def test_a_meeting_does_not_undo_a_leave_beside_a_void_removal():
    RULES["a node that has left a split ring stays out"].check()


def test_a_removal_by_a_member_that_is_not_yet_known_counts():
    RULES["an unknown sender is on the side that has admitted it"].check()


def test_a_write_may_be_replaced_before_its_handover_is_confirmed():
    world = written("ab c", "a.insert(c) a.update(a) a>c a>c a.leave() c.remove(a)")
    assert_faultless(world.play("b.insert(c) c>a settle()"), "a bc")
    assert not world.nodes["a"].membership.owed


@pytest.mark.parametrize("answers", ["a>c:answer b>c:answer", "b>c:answer a>c:answer"])
def test_a_pending_meeting_may_win_over_its_peers_leave_and_removal(answers):
    world = written("ab c", "c.meet(a) c.give_up() c.meet(b) c>a c>b a.leave()")
    assert_faultless(world.play(f"b.remove(a) {answers} settle()"))
    assert world.views() in {"a bc", "abc"}


@pytest.mark.parametrize("pair", ["ac", "ca"])
@pytest.mark.parametrize("exits", ["leave", "remove", "leave remove", "leave update"])
def test_a_meeting_does_not_bring_back_a_node_that_left_both_rings(pair, exits):
    world = written("ab cd e", two_rings(exits))
    assert_faultless(world, "abe cd e")
    world.play(f"{unite_unheard(pair)} e.restart() settle()")
    assert_faultless(world, "abcd e")
    assert_faultless(world.play("b.insert(e) settle()"), "abcde")


@pytest.mark.parametrize("pair", ["ac", "ca"])
@pytest.mark.parametrize("when", ["before", "after"])
def test_a_meeting_keeps_an_insert_that_its_node_has_not_heard_of(pair, when):
    world = written("ab cd e", two_rings("leave", had_joined=when == "after"))
    assert_faultless(world, "abe cd e")
    world.play(unite_unheard(pair))
    if when == "after":
        world.play("b.remove(e) b.insert(e) lose(be)")
    assert_faultless(world.play("settle()"), "abcde")


@pytest.mark.parametrize("messages", range(5))
def test_a_node_that_left_both_rings_can_meet_their_union_at_any_moment(messages):
    meets_union(messages)


def test_a_farewell_is_confirmed_only_when_it_is_saved():
    world = written("a b c", "c.insert(b) c.insert(a)")
    _, b, c = (node.membership for node in world.nodes.values())
    late, own_ring = world.links["c", "b"][0], b.state.ring_ids
    world.play("lose() c.remove(a) lose() c.leave() drain()")
    assert b.state.ring_ids == own_ring
    assert c.owed
    world.act("b", "receive", "c", late, None)
    assert_faultless(world.play("settle()"))
    assert not c.owed
    assert not b.state.entries["a"].present


@pytest.mark.parametrize("seed", range(60))
def test_members_with_equal_states_exchange_only_digests(seed):
    only_digests(seed)


@pytest.mark.parametrize("seed", range(20))
def test_sequential_changes_are_not_a_conflict(seed):
    no_conflicts(seed)
