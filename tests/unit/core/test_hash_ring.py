"""`HashRing`, operation by operation. CH numbers refer to the reference scenarios."""

from __future__ import annotations

import copy
import doctest
import json
from base64 import b64encode
from hashlib import sha256

import pytest

from clusterkit.core import HashRing, hash_ring
from clusterkit.core.hash_ring_index import RingIndex
from clusterkit.core.hash_ring_validation import MAX_WEIGHT
from clusterkit.errors import ConfigError, RingError
from clusterkit.names import NodeInfo

FOO = NodeInfo("foo", "127.0.0.1", 7022)
BAR = NodeInfo("bar", "127.0.0.1", 7023)
BAZ = NodeInfo("baz", "127.0.0.1", 7024)
QUX = NodeInfo("qux", "127.0.0.1", 7025)
FOO_MOVED = NodeInfo("foo", "10.0.0.1", 7022)

ID = NodeInfo("id", "localhost", 8000)
ID2 = NodeInfo("id2", "localhost", 8001)

FOO_1 = "kzMt7C+SJZbxNQmrL3vhpfJ+a0RgPiGlRhrxwS57RWI="
FOO_2 = "kL2YfHLEuxHGaEz4nOxWYyPSiFlGBsFMzoYDXXxuXK0="
FOO_3 = "avmox6bKHfmLdzmObwjwIrh2WC6XM471ods56FWbDo0="

NOT_POSITIVE = [0, -1, True, 1.0, 1.5, "1", float("nan"), float("inf")]


@pytest.fixture
def ring():
    """A ring of foo, bar and baz with rfactor 3, for which the answers are known."""
    return HashRing(3, 2).insert(FOO).insert(BAR).insert(BAZ)


def position(key):
    return b64encode(sha256(key.encode()).digest()).decode()


def ids(nodes):
    return [node.id for node in nodes]


# Known answers: positions and lookups


def test_position_is_the_sha256_of_id_and_number_in_base64():
    assert HashRing(rfactor=1).insert(FOO).positions() == ((FOO_1, FOO),)


# CH7
def test_positions_are_ordered_as_text():
    positions = HashRing(rfactor=3).insert(FOO).positions()
    assert [key for key, _ in positions] == [FOO_3, FOO_2, FOO_1]


def test_positions_have_the_expected_owners(ring):
    owners = [node for _, node in ring.positions()]
    assert " ".join(ids(owners)) == "bar baz foo foo foo baz bar baz bar"


# CH8
@pytest.mark.parametrize(
    ("key", "owner"),
    [
        ("a", "bar"),
        ("b", "baz"),
        ("c", "bar"),
        ("key", "bar"),
        ("hello", "bar"),
        ("id", "baz"),
        ("user:1", "baz"),
        ("user:2", "bar"),
    ],
)
def test_find_returns_the_expected_owner(ring, key, owner):
    assert ring.find(key).id == owner


# CH9
@pytest.mark.parametrize(
    ("keys", "owners"),
    [
        ("a c key hello user:2", "bar baz foo"),
        ("b", "baz foo bar"),
        ("id user:1", "baz bar foo"),
    ],
)
def test_range_next_returns_the_expected_owners(ring, keys, owners):
    for key in keys.split():
        assert ids(ring.range_next(key, 3)) == owners.split()


# CH9
def test_range_prev_returns_the_expected_owners(ring):
    assert ids(ring.range_prev("a", 3)) == ["bar", "baz", "foo"]


# CH9
@pytest.mark.parametrize(
    ("id", "after", "before"),
    [
        ("foo", "baz bar", "baz bar"),
        ("bar", "baz foo", "baz foo"),
        ("baz", "bar foo", "bar foo"),
    ],
)
def test_next_and_prev_return_the_expected_neighbours(ring, id, after, before):
    assert ids(ring.next(id)) == after.split()
    assert ids(ring.prev(id)) == before.split()


def test_text_key_equals_its_utf8_bytes():
    ring = HashRing().insert(FOO).insert(BAR).insert(BAZ)
    for key in ("user:42", "grüße", "日本", ""):
        assert ring.find(key) is ring.find(key.encode())
        assert ring.range_next(key) == ring.range_next(key.encode())
        assert ring.range_prev(key) == ring.range_prev(key.encode())


# CH6
def test_key_at_a_position_belongs_to_the_next_position():
    alone = HashRing(rfactor=1).insert(ID)
    both = alone.insert(ID2)
    assert alone.find("asdf") == alone.find("id_1") == ID
    assert both.find("id_1") == ID2
    assert both.find("id2_1") == ID


def test_range_prev_starts_before_a_position_equal_to_the_key():
    both = HashRing(rfactor=1).insert(ID).insert(ID2)
    assert both.range_prev("id_1") == (ID2, ID)
    assert both.range_prev("id2_1") == (ID, ID2)


# CH13
def test_key_after_the_last_position_belongs_to_the_first(ring):
    (_, first), (largest, last) = ring.positions()[0], ring.positions()[-1]
    key = next(key for key in map(str, range(1000)) if position(key) > largest)
    assert ring.find(key) == first
    assert ring.range_next(key)[0] == first
    assert ring.range_prev(key)[0] == last


# CH13
def test_range_prev_before_the_first_position_starts_at_the_last(ring):
    (smallest, first), (_, last) = ring.positions()[0], ring.positions()[-1]
    key = next(key for key in map(str, range(1000)) if position(key) < smallest)
    assert ring.find(key) == first
    assert ring.range_prev(key)[0] == last


# CH11
def test_range_next_returns_pfactor_plus_1_distinct_nodes(ring):
    owners = ring.insert(QUX).range_next("key")
    assert len(set(ids(owners))) == len(owners) == 3


# CH11
def test_shorter_range_is_a_prefix_of_a_longer_one(ring):
    four = ring.insert(QUX)
    assert four.range_next("key", 2) == four.range_next("key")[:2]
    assert four.range_prev("key", 2) == four.range_prev("key")[:2]


# CH11
def test_empty_ring_has_empty_ranges():
    assert HashRing().range_next("key") == HashRing().range_prev("key") == ()


def test_range_longer_than_the_ring_has_every_node_once(ring):
    assert sorted(ids(ring.range_next("a", 99))) == ["bar", "baz", "foo"]
    assert sorted(ids(ring.range_prev("a", 99))) == ["bar", "baz", "foo"]


def test_find_in_an_empty_ring_raises():
    with pytest.raises(RingError, match="empty"):
        HashRing().find("key")


def test_find_raises_after_all_nodes_were_removed(ring):
    ring.find("key")
    with pytest.raises(RingError):
        ring.remove("foo").remove("bar").remove("baz").find("key")


def test_key_must_be_text_or_bytes(ring):
    with pytest.raises(TypeError):
        ring.find(5)


def test_lone_or_unknown_node_has_no_neighbours(ring):
    assert HashRing().insert(FOO).next("foo") == ()
    assert HashRing().insert(FOO).prev("foo") == ()
    assert ring.next("nobody") == ring.prev("nobody") == ()


def test_next_returns_at_most_n_nodes(ring):
    assert ids(ring.next("foo", 1)) == ["baz"]
    assert ids(ring.next("foo", 99)) == ["baz", "bar"]


def test_pfactor_0_gives_no_neighbours_and_one_owner(ring):
    single = HashRing(3, 0).merge(ring)
    assert single.next("foo") == single.prev("foo") == ()
    assert ids(single.range_next("a")) == ["bar"]


# CH19
@pytest.mark.parametrize("n", NOT_POSITIVE)
def test_number_of_nodes_must_be_positive(ring, n):
    for ask in (ring.range_next, ring.range_prev, ring.next, ring.prev):
        with pytest.raises(ValueError, match="number of nodes"):
            ask("foo", n)


def test_empty_ring_checks_the_number_of_nodes_too():
    for ask in (HashRing().range_next, HashRing().range_prev):
        with pytest.raises(ValueError, match="number of nodes"):
            ask("key", 0)
    for ask in (HashRing().next, HashRing().prev):
        with pytest.raises(ValueError, match="number of nodes"):
            ask("foo", 0)


# Insert, update, remove


def test_defaults_are_128_positions_and_2_neighbours():
    assert (HashRing().rfactor, HashRing().pfactor) == (128, 2)
    assert HashRing().insert(FOO).size() == 128


def test_insert_without_a_weight_uses_rfactor():
    assert HashRing(rfactor=5).insert(FOO).weight("foo") == 5


def test_insert_accepts_text():
    assert HashRing().insert("foo@127.0.0.1:7022") == HashRing().insert(FOO)


def test_inserting_a_present_id_returns_the_same_ring(ring):
    assert ring.insert(FOO, 9) is ring
    assert ring.insert(FOO_MOVED) is ring


def test_positions_depend_only_on_the_id():
    here, there = HashRing().insert(FOO), HashRing().insert(FOO_MOVED)
    assert [key for key, _ in here.positions()] == [key for key, _ in there.positions()]
    assert here != there


# CH3
def test_remove_removes_exactly_the_positions_of_the_node():
    ring = HashRing(rfactor=3).insert(ID).insert(ID2, 2)
    assert ring.remove("id2").positions() == HashRing(3).insert(ID).positions()


# CH3
def test_removing_an_unknown_node_returns_the_same_ring(ring):
    assert ring.remove("nobody") is ring


@pytest.mark.parametrize("node", [FOO, FOO_MOVED, "foo", "foo@10.0.0.1:1"])
def test_remove_compares_only_the_id(ring, node):
    assert ids(ring.remove(node).nodes()) == ["bar", "baz"]


# CH5
def test_updating_the_weight_changes_the_number_of_positions():
    ring = HashRing().insert(ID, 1).update(ID, 2)
    assert (ring.size(), ring.weight("id"), ring.number_nodes()) == (2, 2, 1)


# A4
def test_update_without_a_weight_keeps_the_weight():
    ring = HashRing(rfactor=3).insert(FOO, 7).update(FOO_MOVED)
    assert ring.weight("foo") == 7
    assert ring.get("foo") == FOO_MOVED


def test_updating_the_address_changes_it_at_every_position():
    ring = HashRing(rfactor=3).insert(FOO)
    ring.find("key")
    assert {node for _, node in ring.update(FOO_MOVED).positions()} == {FOO_MOVED}


def test_updating_an_absent_node_inserts_it():
    assert HashRing(rfactor=3).update(FOO) == HashRing(rfactor=3).insert(FOO)
    assert HashRing(rfactor=3).update(FOO, 5).weight("foo") == 5


def test_update_that_changes_nothing_returns_the_same_ring(ring):
    assert ring.update(FOO) is ring
    assert ring.update(FOO, 3) is ring


# CH19
@pytest.mark.parametrize("weight", [*NOT_POSITIVE, MAX_WEIGHT + 1, 2**70])
def test_weight_out_of_range_is_refused(weight):
    for operation in (HashRing().insert, HashRing().insert(FOO).insert):
        with pytest.raises(ValueError, match="weight"):
            operation(FOO, weight)
    with pytest.raises(ValueError, match="weight"):
        HashRing().update(FOO, weight)
    with pytest.raises(ValueError, match="weight"):
        HashRing.of({FOO: weight})
    with pytest.raises(ValueError, match="rfactor"):
        HashRing(rfactor=weight)


@pytest.mark.parametrize("pfactor", [-1, True, 1.0, None, float("nan")])
def test_invalid_pfactor_is_refused(pfactor):
    with pytest.raises(ValueError, match="pfactor"):
        HashRing(3, pfactor)


def test_node_with_an_invalid_id_is_refused():
    with pytest.raises(ConfigError):
        HashRing().insert(NodeInfo("not a name", "h", 1))
    with pytest.raises(ConfigError):
        HashRing().insert("foo")


def test_of_equals_inserting_one_by_one(ring):
    assert HashRing.of([FOO, "bar@127.0.0.1:7023", BAZ], 3, 2) == ring
    assert HashRing.of([FOO, FOO_MOVED], 3).nodes() == (FOO,)
    assert HashRing.of([]) == HashRing()


def test_of_accepts_a_map_of_weights():
    assert HashRing.of({FOO: 5, BAR: 2}).weights() == {"bar": 2, "foo": 5}


def test_operations_do_not_change_the_ring_itself(ring):
    before = ring.to_json()
    ring.insert(QUX).find("a")
    ring.update(FOO_MOVED, 9).find("a")
    ring.remove("foo").find("a")
    ring.merge(HashRing().insert(QUX)).find("a")
    ring.intersect(HashRing().insert(FOO_MOVED)).find("a")
    assert ring.to_json() == before


def test_attributes_cannot_be_set(ring):
    for name in ("rfactor", "pfactor", "weight", "colour"):
        with pytest.raises(AttributeError):
            setattr(ring, name, 1)


# Queries


# CH4
def test_get_returns_the_node_or_the_default(ring):
    assert ring.get("foo") == FOO
    assert ring.get("nobody") is None
    assert ring.get("nobody", QUX) == QUX


def test_is_defined_compares_only_the_id(ring):
    assert ring.is_defined("foo")
    assert "foo" in ring
    assert FOO_MOVED in ring
    assert "nobody" not in ring
    assert 5 not in ring


def test_weight_of_an_absent_node_is_none(ring):
    assert ring.weight("nobody") is None


def test_weights_and_nodes_are_ordered_by_id(ring):
    assert list(ring.insert(QUX, 1).weights().items()) == [
        ("bar", 3),
        ("baz", 3),
        ("foo", 3),
        ("qux", 1),
    ]
    assert ring.nodes() == (BAR, BAZ, FOO)


def test_size_counts_positions_and_number_nodes_counts_nodes(ring):
    assert (ring.size(), len(ring), ring.number_nodes()) == (9, 9, 3)
    assert (len(HashRing()), HashRing().number_nodes()) == (0, 0)


# Merge, intersect, equality


# CH14
def test_merge_with_an_equal_ring_returns_the_same_ring(ring):
    assert ring.merge(HashRing.of([BAZ, FOO, BAR], 3)) is ring


# CH14
def test_merge_has_all_nodes_with_the_greater_weight():
    merged = HashRing().insert(ID, 1).merge(HashRing().insert(ID, 2).insert(ID2, 1))
    assert (merged.size(), merged.weights()) == (3, {"id": 2, "id2": 1})
    merged = HashRing().insert(ID, 2).merge(HashRing().insert(ID, 4))
    assert merged.weight("id") == 4


def test_merge_keeps_this_rings_address_at_every_position():
    merged = HashRing().insert(FOO, 2).merge(HashRing().insert(FOO_MOVED, 4))
    assert [node for _, node in merged.positions()] == [FOO] * 4


def test_merge_keeps_this_rings_factors(ring):
    merged = ring.merge(HashRing(9, 7).insert(QUX))
    assert (merged.rfactor, merged.pfactor) == (3, 2)


def test_intersect_has_common_positions_with_the_others_addresses():
    ours = HashRing(3, 1).insert(FOO, 3).insert(BAR)
    common = ours.intersect(HashRing(9, 9).insert(FOO_MOVED, 2).insert(QUX))
    assert (common.weights(), common.nodes()) == ({"foo": 2}, (FOO_MOVED,))
    assert (common.rfactor, common.pfactor) == (3, 1)


def test_intersect_with_an_equal_ring_returns_the_same_ring(ring):
    assert ring.intersect(HashRing.of([BAZ, FOO, BAR], 3)) is ring


def test_equality_ignores_the_factors():
    ours, theirs = HashRing(3, 2).insert(FOO), HashRing(9, 7).insert(FOO, 3)
    assert ours == theirs
    assert hash(ours) == hash(theirs)


def test_equality_ignores_the_order_of_inserts(ring):
    assert HashRing.of([BAZ, FOO, BAR], 3) == ring


def test_rings_with_different_nodes_addresses_or_weights_are_unequal(ring):
    assert ring != ring.remove("foo")
    assert ring != ring.update(FOO_MOVED)
    assert ring != ring.update(FOO, 4)
    assert ring != ring.to_json()


# JSON


def test_to_json_has_the_factors_and_the_positions_in_order():
    assert HashRing(2, 1).insert(FOO).to_json() == {
        "rfactor": 2,
        "pfactor": 1,
        "tree": [
            {"key": FOO_2, "value": {"id": "foo", "host": "127.0.0.1", "port": 7022}},
            {"key": FOO_1, "value": {"id": "foo", "host": "127.0.0.1", "port": 7022}},
        ],
    }


def test_from_json_reads_what_to_json_wrote(ring):
    mixed = HashRing(9, 4).merge(ring.update(FOO, 5))
    read = HashRing.from_json(json.loads(json.dumps(mixed.to_json())))
    assert read == mixed
    assert (read.rfactor, read.pfactor) == (9, 4)
    assert read.weights() == {"bar": 3, "baz": 3, "foo": 5}


def test_from_json_reads_an_empty_ring():
    assert HashRing.from_json(HashRing().to_json()) == HashRing()


def test_from_json_ignores_unknown_fields(ring):
    value = ring.to_json()
    value["colour"] = "red"
    value["tree"][0]["colour"] = "red"
    value["tree"][0]["value"]["colour"] = "red"
    assert HashRing.from_json(value) == ring


def test_from_json_accepts_positions_in_any_order(ring):
    value = ring.to_json()
    value["tree"].reverse()
    assert HashRing.from_json(value).positions() == ring.positions()


@pytest.mark.parametrize("value", [None, [], "{}", 7, {}, {"tree": []}])
def test_from_json_refuses_a_malformed_value(value):
    with pytest.raises(ValueError, match="object"):
        HashRing.from_json(value)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("rfactor", 0),
        ("rfactor", "3"),
        ("rfactor", True),
        ("rfactor", None),
        ("pfactor", -1),
        ("pfactor", 2.0),
        ("tree", None),
        ("tree", {}),
        ("tree", "foo"),
        ("tree", [None]),
        ("tree", [[FOO_1, {"id": "foo", "host": "h", "port": 1}]]),
        ("tree", [{"key": FOO_1}]),
        ("tree", [{"key": FOO_1, "value": "foo"}]),
        ("tree", [{"key": 5, "value": {"id": "foo", "host": "h", "port": 1}}]),
        ("tree", [{"key": FOO_1, "value": {"id": "foo", "host": "h"}}]),
        ("tree", [{"key": FOO_1, "value": {"id": ["foo"], "host": "h", "port": 1}}]),
        ("tree", [{"key": FOO_1, "value": {"id": "foo", "host": "h", "port": 0}}]),
        ("tree", [{"key": FOO_1, "value": {"id": "foo", "host": "", "port": 1}}]),
    ],
)
def test_from_json_refuses_an_invalid_field(ring, field, value):
    with pytest.raises(ValueError, match=r"\w"):
        HashRing.from_json({**ring.to_json(), field: value})


def test_from_json_refuses_a_duplicate_position(ring):
    value = ring.to_json()
    value["tree"].append(value["tree"][0])
    with pytest.raises(ValueError, match="twice"):
        HashRing.from_json(value)


def test_from_json_refuses_a_position_that_belongs_to_another_id():
    value = HashRing(1).insert(FOO).to_json()
    value["tree"][0]["value"]["id"] = "bar"
    with pytest.raises(ValueError, match="positions of bar"):
        HashRing.from_json(value)


def test_from_json_refuses_a_position_that_is_not_a_hash(ring):
    value = ring.to_json()
    value["tree"][0]["key"] = "A" * 44
    with pytest.raises(ValueError, match="positions of"):
        HashRing.from_json(value)


def test_from_json_refuses_a_node_with_a_missing_position():
    value = HashRing(3).insert(FOO).to_json()
    value["tree"] = [entry for entry in value["tree"] if entry["key"] != FOO_2]
    with pytest.raises(ValueError, match="positions of foo"):
        HashRing.from_json(value)


def test_from_json_refuses_an_id_with_two_addresses(ring):
    value = ring.to_json()
    value["tree"][0]["value"]["host"] = "elsewhere"
    with pytest.raises(ValueError, match="two addresses"):
        HashRing.from_json(value)


@pytest.mark.parametrize("port", [1.0, True, "1", None])
def test_from_json_checks_the_port_at_every_position(port):
    value = HashRing(3).insert(NodeInfo("foo", "h", 1)).to_json()
    value["tree"][2]["value"]["port"] = port
    with pytest.raises(ValueError, match="port"):
        HashRing.from_json(value)


# The ring as a Python value


def test_repr_shows_counts_and_factors(ring):
    assert repr(ring) == "<HashRing 3 nodes, 9 positions, rfactor 3, pfactor 2>"


def test_deep_copy_is_equal_and_works(ring):
    ring.find("a")
    copied = copy.deepcopy(ring)
    assert copied == ring
    assert copied.insert(QUX).positions() == ring.insert(QUX).positions()


def test_node_too_heavy_for_the_cache_has_all_its_positions():
    ring = HashRing().insert(FOO, 2000)
    assert len({key for key, _ in ring.positions()}) == 2000
    assert ring.find(position("x")) == FOO


def test_docstring_examples_are_correct():
    result = doctest.testmod(hash_ring)
    assert result.failed == 0
    assert result.attempted > 1


def test_range_next_passes_over_the_nodes_it_is_to_leave_out(ring):
    for key in ("a", "b", "c", "d"):
        first, second, third = ids(ring.range_next(key, 3))
        assert ids(ring.range_next(key, 3, without=[first])) == [second, third]
        assert ids(ring.range_next(key, 1, without=[first, first])) == [second]
        assert ids(ring.range_next(key, without={second, "stranger"})) == [first, third]
        assert ring.range_next(key, without={first, second, third}) == ()


@pytest.mark.parametrize(("removed", "sorted_nodes"), [(1, [20]), (18, [2, 20])])
def test_similar_rings_sort_their_positions_once(monkeypatch, removed, sorted_nodes):
    nodes = [f"n{number}@host:7022" for number in range(20)]
    expected = [HashRing.of(some).positions() for some in (nodes[removed:], nodes)]
    builds, build = [], RingIndex.build

    def counted(members):
        builds.append(len(members))
        return build(members)

    monkeypatch.setattr(RingIndex, "build", staticmethod(counted))
    smaller = ring = HashRing.of(nodes)
    for node in nodes[:removed]:
        smaller = smaller.remove(node)
    assert [smaller.positions(), ring.positions()] == expected
    assert builds == sorted_nodes
