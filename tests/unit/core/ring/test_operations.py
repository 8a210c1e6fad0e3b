"""The operator's commands on a ring: what they change, and what they refuse."""

from __future__ import annotations

import pytest

from clusterkit.core.ring.effects import Send
from clusterkit.core.ring.registers import MAX_NAMES
from clusterkit.errors import ConfigError, RingError
from clusterkit.names import NodeInfo

from .playbook import Playbook, address, only

BAD_WEIGHTS = [0, -1, float("nan"), True, False, 1.5, "3", 65_537]


def weights(membership):
    return {node.id: weight for node, weight in membership.members.items()}


def test_inserting_a_member_again_changes_nothing():
    play = Playbook("ab").ring("a", "b")
    before = play.a.state
    assert play.call("a", "insert", address("b"), 7) == []
    assert play.a.state == before


def test_inserting_a_member_at_another_address_is_refused():
    play = Playbook("ab").ring("a", "b")
    with pytest.raises(RingError, match=r"host:7001.*elsewhere:1.*update"):
        play.a.insert("b@elsewhere:1")


def test_inserting_this_node_works_like_any_other():
    play = Playbook("a")
    assert play.call("a", "insert", address("a")) == []
    with pytest.raises(RingError, match="is a member at"):
        play.a.insert("a@elsewhere:1")


def test_insert_without_a_weight_uses_the_default():
    play = Playbook("ab", weight=9)
    play.insert("a", "b")
    assert weights(play.a) == {"a": 9, "b": 9}


def test_insert_with_a_weight_uses_it():
    play = Playbook("ab")
    play.call("a", "insert", address("b"), 1)
    assert weights(play.a)["b"] == 1


def test_insert_accepts_a_node_or_its_text():
    play = Playbook("ab")
    play.call("a", "insert", NodeInfo("b", "host", 7001))
    assert play.call("a", "insert", "b@host:7001") == []


def test_insert_sends_the_whole_state_to_the_new_node():
    play = Playbook("abc").ring("a", "b")
    sends = only(play.insert("a", "c"), Send)
    assert [send.message[0] for send in sends if send.to == "c"] == ["state"]


@pytest.mark.parametrize("weight", BAD_WEIGHTS)
@pytest.mark.parametrize("operation", ["insert", "update"])
@pytest.mark.parametrize("name", ["b", "c"])
def test_invalid_weight_is_refused_and_changes_nothing(operation, name, weight):
    play = Playbook("abc").ring("a", "b")
    before = play.a.state
    if (operation, name) == ("insert", "b"):
        name = "c"  # an insert that changes nothing has a test of its own, below
    with pytest.raises(RingError, match="a weight must be an integer from 1"):
        getattr(play.a, operation)(address(name), weight)
    assert play.a.state is before


def test_invalid_weight_is_refused_even_if_nothing_would_change():
    play = Playbook("ab").ring("a", "b")
    with pytest.raises(RingError, match="a weight"):
        play.a.insert(address("b"), 0)


@pytest.mark.parametrize("weight", BAD_WEIGHTS)
def test_invalid_default_weight_is_refused(weight):
    with pytest.raises(RingError, match="a weight"):
        Playbook("a", weight=weight)


@pytest.mark.parametrize(
    "node", ["b", "b@host", "@host:1", "b@host:0", "b@:1", "-@h:1"]
)
@pytest.mark.parametrize("operation", ["insert", "update"])
def test_invalid_node_is_refused(operation, node):
    with pytest.raises(ConfigError):
        getattr(Playbook("a").a, operation)(node)


def test_minsert_does_not_change_members():
    play = Playbook("abcd").ring("a", "b")
    play.call("a", "update", address("b"), 7)
    nodes = [address(name) for name in "abcd"]
    play.call("a", "minsert", nodes, 2)
    assert weights(play.a) == {"a": 128, "b": 7, "c": 2, "d": 2}
    assert play.call("a", "minsert", nodes, 2) == []


def test_minsert_is_one_operation():
    play = Playbook("abcd")
    before = play.a.clock.get_count("a") or 0
    play.insert("a", "b", "c", "d")
    assert play.a.clock.get_count("a") == before + 1


def test_minsert_inserts_none_if_one_is_refused():
    play = Playbook("abc").ring("a", "b")
    with pytest.raises(RingError, match="use update"):
        play.a.minsert([address("c"), "b@elsewhere:1"])
    assert not play.a.is_member("c")


def test_minsert_refuses_a_name_with_two_addresses():
    play = Playbook("a")
    with pytest.raises(RingError, match="use update"):
        play.a.minsert(["b@host:1", "b@host:2"])


def test_insert_into_a_full_ring_is_refused():
    play = Playbook("a")
    play.a.minsert([f"n{i}@host:{i + 1}" for i in range(MAX_NAMES - 1)])
    with pytest.raises(RingError, match="at most 10000 names"):
        play.a.insert("one-more@host:1")
    assert len(play.a.members) == MAX_NAMES


def test_merge_with_too_many_names_is_dropped():
    play = Playbook("ab").ring("a", "b")
    play.b.minsert([f"n{i}@host:{i + 1}" for i in range(MAX_NAMES - 2)])
    play.call("a", "insert", "one-more@host:1")
    play.call("b", "greet", "a")
    play.wire[:] = [m for m in play.wire if m[1] == "a"]
    play.deliver()
    play.run()
    assert any(
        e.what == "full" for n in "ab" for e in play.seen[n] if hasattr(e, "what")
    )
    assert len(play.a.state.entries) < MAX_NAMES


def test_update_without_a_weight_keeps_the_weight():
    play = Playbook("ab").ring("a", "b")
    play.call("a", "update", address("b"), 7)
    play.call("a", "update", "b@elsewhere:1")
    assert play.a.members[NodeInfo("b", "elsewhere", 1)] == 7


def test_update_without_a_change_has_no_effects():
    play = Playbook("ab").ring("a", "b")
    assert play.call("a", "update", address("b")) == []
    assert play.call("a", "update", address("b"), 128) == []


def test_updating_an_absent_name_inserts_it():
    play = Playbook("ab")
    play.call("a", "update", address("b"), 4)
    play.gossip()
    assert weights(play.b) == {"a": 128, "b": 4}


def test_node_corrects_a_wrong_address_set_by_update():
    play = Playbook("ab").ring("a", "b")
    play.call("a", "update", "b@elsewhere:1")
    assert play.a.find("b") == NodeInfo("b", "elsewhere", 1)
    play.gossip()
    assert play.a.find("b") == NodeInfo("b", "host", 7001)


def test_updating_this_nodes_address_is_refused():
    play = Playbook("a")
    with pytest.raises(RingError, match="listens on a@host:7000"):
        play.a.update("a@elsewhere:1")


def test_updating_this_nodes_weight_works():
    play = Playbook("a")
    play.call("a", "update", address("a"), 4)
    assert weights(play.a) == {"a": 4}


def test_update_does_not_write_the_membership_register():
    play = Playbook("ab").ring("a", "b")
    member = play.a.state.entries["b"].member
    play.call("a", "update", address("b"), 4)
    assert play.a.state.entries["b"].member == member


def test_removing_an_absent_name_changes_nothing():
    play = Playbook("ab")
    assert play.call("a", "remove", "b") == []
    play.ring("a", "b").call("a", "remove", "b")
    assert play.call("a", "remove", "b") == []


def test_removing_this_node_is_refused():
    with pytest.raises(RingError, match="use leave"):
        Playbook("a").a.remove("a")


def test_removing_an_invalid_name_is_refused():
    with pytest.raises(ConfigError, match="node id"):
        Playbook("a").a.remove("b@host:1")


def test_mremove_does_not_remove_this_node():
    play = Playbook("abc").ring("a", "b", "c")
    play.call("a", "mremove", ["a", "b", "c", "x"])
    assert play.views()["a"] == "a"
    assert play.call("a", "mremove", ["a"]) == []


def test_mremove_notifies_each_removed_node():
    play = Playbook("abc").ring("a", "b", "c")
    sends = only(play.call("a", "mremove", ["b", "c"]), Send)
    assert sorted(send.to for send in sends) == ["b", "c"]
    play.run()
    assert play.views() == {"a": "a", "b": "b", "c": "c"}


def test_removed_name_can_be_inserted_again_at_another_address():
    play = Playbook("ab").ring("a", "b")
    play.call("a", "remove", "b")
    play.call("a", "insert", "b@elsewhere:1", 3)
    assert play.a.members[NodeInfo("b", "elsewhere", 1)] == 3


def test_address_of_a_removed_node_is_remembered():
    play = Playbook("ab").ring("a", "b")
    play.call("a", "remove", "b")
    assert play.a.find("b") == NodeInfo("b", "host", 7001)
    assert play.a.find("x") is None


def test_greet_sends_nothing_to_non_members():
    play = Playbook("ab")
    assert play.call("a", "greet", "b") == []
    assert play.call("a", "greet", "a") == []
