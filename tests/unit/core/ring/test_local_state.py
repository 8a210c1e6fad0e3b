"""`LocalState`: stamps, moves between rings, and waiting handovers."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from clusterkit.core.ring.local_state import MAX_OWED, LocalState
from clusterkit.core.ring.registers import MAX_NAMES, NameEntry, Stamp
from clusterkit.core.ring.state import RingState
from clusterkit.names import NodeInfo
from tests.promises import Promise

B = NodeInfo("b", "host", 2)
C = NodeInfo("c", "host", 3)


def make(name="a", lamport=0):
    node = NodeInfo(name, "host", 1)
    local = LocalState(node, incarnation=1, rng=Random(name), weight=128, now=0.0)
    local.advance_time(lamport)
    return local


def stamp(lamport, present=False, name="a"):
    return Stamp(lamport, present, name, 1, 0)


def member(local, name):
    return local.state.entries[name].member


def test_new_node_is_alone_at_lamport_time_0_with_an_empty_clock():
    local = make()
    assert local.alone
    assert member(local, "a").lamport == 0
    assert local.state.clock.size() == 0


def test_every_operation_has_its_own_lamport_time_and_tick():
    local = make(lamport=7)
    local.add_members({B: 1})
    local.add_members({C: 1})
    assert [member(local, name)[:2] for name in "bc"] == [(8, True), (9, True)]
    assert [member(local, name).tick for name in "bc"] == [1, 2]
    assert local.state.clock.get_count("a") == 2


def test_unknown_peer_is_admitted_at_the_time_of_its_request():
    local = make(lamport=50)
    local.admit(B, 3, spoke=7)
    assert member(local, "b")[:3] == (7, True, "a")
    assert local.state.entries["b"].record.stamp.lamport == 51


def test_member_keeps_a_stamp_later_than_its_request():
    local = make(lamport=50)
    local.add_members({B: 1})
    before = member(local, "b")
    local.admit(B, 3, spoke=7)
    assert member(local, "b") == before
    local.admit(B, 3, spoke=60)
    assert member(local, "b").lamport == 60


def test_removed_peer_is_admitted_at_the_time_of_its_removal():
    local = make(lamport=50)
    local.add_members({B: 1})
    local.remove(["b"])
    removed = member(local, "b")
    local.advance_time(90)
    local.admit(B, 3, spoke=7)
    assert member(local, "b") > removed
    assert member(local, "b").lamport == removed.lamport


def test_leave_after_the_request_wins_over_the_admission():
    local = make(lamport=50)
    local.admit(B, 3, spoke=7)
    assert stamp(8, name="b") > member(local, "b")


def test_departure_from_a_ring_is_the_latest_of_its_ids():
    local = make()
    local.record_departure([1, 2], stamp(5))
    local.record_departure([2, 3], stamp(9))
    assert local.departure_from(RingState(frozenset({1}))) == stamp(5)
    assert local.departure_from(RingState(frozenset({1, 2}))) == stamp(9)
    assert local.departure_from(RingState(frozenset({4}))) is None


def test_earlier_departure_does_not_replace_a_later_one():
    local = make()
    local.record_departure([1], stamp(9))
    local.record_departure([1], stamp(5))
    assert local.departure_from(RingState(frozenset({1}))) == stamp(9)


def test_departures_are_bounded_and_the_oldest_is_dropped():
    local = make()
    local.record_departure(range(MAX_NAMES), stamp(5))
    local.record_departure([MAX_NAMES], stamp(6))
    assert len(local.left) == MAX_NAMES
    assert 0 not in local.left


def test_waiting_handovers_are_bounded_and_the_oldest_is_dropped():
    local = make()
    tickets = []
    for _ in range(MAX_OWED + 1):
        local.add_members({B: 1})
        tickets.append(local.leave())
    assert list(local.owed) == tickets[1:]


def test_lone_node_has_nothing_to_hand_over():
    local, other = make(), make("b")
    other.add_members({local.node: 1})
    assert local.adopt(other.state) is None
    assert local.owed == {}


def test_lone_node_that_joins_a_ring_keeps_its_requests():
    local, other = make(), make("b")
    local.meeting.add("c")
    other.add_members({local.node: 1})
    local.adopt(other.state)
    assert (local.meeting, local.generation) == ({"c"}, 0)


@pytest.mark.parametrize("then", [False, True])
def test_leaving_other_members_cancels_requests(then):
    local, other = make(), make("b")
    local.add_members({C: 1})
    local.meeting.add("c")
    other.add_members({local.node: 1})
    if then:
        local.adopt(other.state)
    else:
        local.leave()
    assert (local.meeting, local.generation) == (set(), 1)


def test_moves_of_a_lone_node_are_not_counted_in_the_clock():
    local, other = make(), make("b")
    other.add_members({local.node: 1})
    local.adopt(other.state)
    assert local.state.clock.nodes() == {"b"}


def test_own_count_and_lamport_time_never_fall():
    local, other = make(lamport=70), make("b")
    local.add_members({C: 1})
    local.add_members({C: 2})
    count = local.state.clock.get_count("a")
    other.add_members({local.node: 1})
    local.adopt(other.state)
    assert local.state.clock.get_count("a") > count
    assert local.state.lamport > 70


def test_own_count_continues_from_the_rings_clock():
    local, other = make(), make("b")
    other.add_members({local.node: 1})
    clock = other.state.clock.update("a", 40)
    local.adopt(RingState(frozenset({5}), other.state.entries, clock, 3))
    local.add_members({C: 1})
    assert local.state.clock.get_count("a") == 41


def test_returning_node_merges_the_state_it_had_to_hand_over():
    local, other = make(), make("b", lamport=90)
    local.add_members({B: 1})
    other.adopt(local.state)
    local.add_members({C: 1})
    local.leave()
    other.add_members({local.node: 1})  # b does not know yet that a has left
    local.adopt(other.state)
    assert local.state.entries.is_member("c")
    assert local.owed == {}


def test_node_set_back_into_a_ring_it_left_is_a_member_again():
    local = make()
    local.add_members({B: 1, C: 1})
    before = local.state
    local.remove(["c"])
    local.leave()
    left = next(iter(local.owed.values())).entries["a"].member
    local.set_state(before)
    assert local.state.entries.present == ("a", "b")
    assert member(local, "a") > left
    assert local.owed == {}


def test_waiting_state_with_this_node_removed_is_not_merged():
    local = make()
    local.add_members({B: 1})
    before = local.state
    gone = NameEntry(stamp(9, name="b"), before.entries["a"].record)
    last = replace(before, entries=before.entries.put({"a": gone}))
    ticket = local.depart(last, owe=True)
    local.set_state(before)
    assert list(local.owed) == [ticket]
    assert local.state.entries["a"] == before.entries["a"]


def test_clock_has_only_names_of_the_map():
    local = make()
    local.add_members({B: 1})
    clock = local.state.clock.update("x", 3)
    local.set_state(RingState(local.state.ring_ids, local.state.entries, clock, 9))
    assert local.state.clock.nodes() == {"a"}


@Promise("ring-change-holds")
def test_corrected_address_keeps_the_weight():
    local, other = make(), make("b")
    other.add_members({NodeInfo("a", "elsewhere", 9): 5})
    local.adopt(other.state)
    local.correct_address()
    entry = local.state.entries["a"]
    assert (entry.node("a"), entry.record.weight) == (local.node, 5)


def test_waiting_state_that_does_not_fit_keeps_waiting():
    def nodes(word, n):
        return {NodeInfo(f"{word}{i}", "host", 1): 1 for i in range(n)}

    local, other = make(), make("b", lamport=90)
    local.add_members({B: 1})
    other.adopt(local.state)
    local.add_members(nodes("x", MAX_NAMES // 2))
    (ticket,) = [local.leave()]
    other.add_members({local.node: 1, **nodes("y", MAX_NAMES // 2)})
    local.adopt(other.state)
    assert list(local.owed) == [ticket]
    assert local.state.entries == other.state.entries
    gone = [n.id for n in nodes("y", MAX_NAMES // 2)]
    local.remove(gone)
    local.forget(local.now + 100, 50)  # there is room now
    assert local.owed == {}
