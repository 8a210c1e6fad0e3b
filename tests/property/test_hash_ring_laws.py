"""Laws of `HashRing`, checked against a simple ring: a sorted list and a walk."""

from __future__ import annotations

import json
from base64 import b64encode
from hashlib import sha256

import pytest
from hypothesis import assume, given, settings, strategies as st

from clusterkit.core import HashRing
from clusterkit.names import NodeInfo

NAMES = ["a", "b", "c", "d", "a_1", "node-5"]
HOSTS = ["here", "there"]

IDS = st.sampled_from(NAMES)
WEIGHTS = st.integers(1, 6)
NODES = st.builds(NodeInfo, IDS, st.sampled_from(HOSTS), st.just(7022))
# Some keys are positions themselves: they belong to the next position, not to their
# own.
KEYS = st.text(max_size=8) | st.builds("{}_{}".format, IDS, WEIGHTS)
NUMBERS = st.integers(1, len(NAMES) + 1)


def ring_of(members):
    return HashRing.of(dict(members), 3, 2)


RINGS = st.lists(st.tuples(NODES, WEIGHTS), max_size=6).map(ring_of)

# Rings in which each id has one address, as in one cluster.
FAMILY = st.lists(
    st.tuples(st.builds(NodeInfo, IDS, st.just("here"), st.just(7022)), WEIGHTS),
    max_size=6,
).map(ring_of)


def position(key):
    return b64encode(sha256(key.encode()).digest()).decode()


class NaiveRing:
    """The definition of the ring: all positions in a list, and a walk along it."""

    def __init__(self, ring):
        self.positions = sorted(
            (position(f"{node.id}_{k}"), node)
            for node in ring.nodes()
            for k in range(1, ring.weight(node.id) + 1)
        )

    def clockwise(self, key):
        after = [p for p in self.positions if p[0] > position(key)]
        before = [p for p in self.positions if p[0] <= position(key)]
        return [node for _, node in after + before]

    def anticlockwise(self, key):
        after = [p for p in self.positions if p[0] >= position(key)]
        before = [p for p in self.positions if p[0] < position(key)]
        return [node for _, node in before[::-1] + after[::-1]]


def distinct(nodes, n, without=None):
    found = [node for node in dict.fromkeys(nodes) if node.id != without]
    return tuple(found[:n])


@given(RINGS)
def test_positions_follow_the_definition(ring):
    assert list(ring.positions()) == NaiveRing(ring).positions
    assert ring.size() == len(ring.positions()) == sum(ring.weights().values())


@given(RINGS, KEYS)
def test_find_is_the_first_node_clockwise(ring, key):
    assume(ring.number_nodes())
    assert ring.find(key) == NaiveRing(ring).clockwise(key)[0]


@given(RINGS, KEYS, NUMBERS)
def test_ranges_are_the_first_distinct_nodes_of_the_walk(ring, key, n):
    naive = NaiveRing(ring)
    assert ring.range_next(key, n) == distinct(naive.clockwise(key), n)
    assert ring.range_prev(key, n) == distinct(naive.anticlockwise(key), n)


@given(RINGS, IDS, NUMBERS)
def test_neighbours_are_the_other_nodes_of_the_walk_from_position_1(ring, id, n):
    assume(id in ring)
    naive, first = NaiveRing(ring), f"{id}_1"
    assert ring.next(id, n) == distinct(naive.clockwise(first), n, without=id)
    assert ring.prev(id, n) == distinct(naive.anticlockwise(first), n, without=id)


@given(RINGS, KEYS, NUMBERS)
def test_ranges_are_distinct_and_as_long_as_possible(ring, key, n):
    for owners in (ring.range_next(key, n), ring.range_prev(key, n)):
        assert len({node.id for node in owners}) == len(owners)
        assert len(owners) == min(n, ring.number_nodes())


# The result of any operations depends only on the members, with or without lookups.

OPERATIONS = st.lists(
    st.one_of(
        st.tuples(st.just("insert"), NODES, WEIGHTS),
        st.tuples(st.just("update"), NODES, WEIGHTS | st.none()),
        st.tuples(st.just("remove"), IDS),
        st.tuples(st.just("merge"), RINGS),
        st.tuples(st.just("intersect"), RINGS),
        st.tuples(st.just("positions")),
    ),
    max_size=12,
)


@given(OPERATIONS)
def test_lookups_between_operations_change_nothing(operations):
    ring = HashRing(3, 2)
    for name, *arguments in operations:
        result = getattr(ring, name)(*arguments)
        ring = result if isinstance(result, HashRing) else ring
    fresh = HashRing.of({node: ring.weight(node) for node in ring.nodes()})
    assert ring == fresh
    assert ring.positions() == fresh.positions()
    assert hash(ring) == hash(fresh)


# Sorted, and large enough that changing a few nodes stays below `REBUILD_SHARE`.
LARGE = HashRing.of([NodeInfo(f"n{i}", "here", 7022) for i in range(30)], 7)
LARGE.find("sorted")


@given(
    st.lists(st.tuples(st.integers(0, 39), st.integers(0, 3)), max_size=9),
    st.booleans(),
)
def test_small_changes_to_a_large_sorted_ring_are_correct(changes, move):
    ring = LARGE
    for number, weight in changes:
        node = NodeInfo(f"n{number}", HOSTS[move], 7022)
        ring = ring.update(node, weight) if weight else ring.remove(node)
    assert list(ring.positions()) == NaiveRing(ring).positions


# Consistency: which keys move when a node is added or removed.


@given(RINGS, NODES, WEIGHTS, st.lists(KEYS, max_size=20))
def test_adding_a_node_moves_keys_only_to_it(ring, node, weight, keys):
    assume(ring.number_nodes() and node.id not in ring)
    added = ring.insert(node, weight)
    for key in keys:
        assert added.find(key) in (ring.find(key), node)


@given(RINGS, NODES, NODES, WEIGHTS, st.lists(KEYS, max_size=20))
def test_removing_a_node_moves_only_its_own_keys(ring, other, node, weight, keys):
    assume(other.id != node.id)
    ring = ring.insert(other).insert(node, weight)
    removed = ring.remove(node.id)
    for key in keys:
        if ring.find(key).id != node.id:
            assert removed.find(key) == ring.find(key)


@given(RINGS, IDS, st.lists(KEYS, max_size=20))
def test_removing_a_node_keeps_the_order_of_the_other_owners(ring, id, keys):
    removed = ring.remove(id)
    for key in keys:
        others = [node for node in ring.range_next(key, 9) if node.id != id]
        assert list(removed.range_next(key, 9)) == others


# CH20
@pytest.mark.parametrize("n", [4, 19, 50])
def test_added_node_gets_about_its_share_of_the_keys(n):
    nodes = [NodeInfo(f"node-{i}", "here", 7022) for i in range(n + 1)]
    new = nodes[-1]
    before = HashRing.of(nodes[:-1])
    after = before.insert(new)
    keys = [f"user:{i}" for i in range(20_000)]
    moved = [key for key in keys if before.find(key) != after.find(key)]
    assert {after.find(key) for key in moved} == {new}
    # With 128 positions a share differs by 1/sqrt(128) = 9 %; four times that is
    # allowed.
    assert 0.64 < len(moved) / len(keys) * (n + 1) < 1.36


@given(RINGS, NODES, WEIGHTS)
def test_remove_undoes_the_insert_of_a_new_node(ring, node, weight):
    assume(node.id not in ring)
    assert ring.insert(node, weight).remove(node) == ring
    assert ring.insert(node, weight).remove(node).positions() == ring.positions()


@given(RINGS, IDS)
def test_insert_undoes_remove(ring, id):
    assume(id in ring)
    assert ring.remove(id).insert(ring.get(id), ring.weight(id)) == ring


@given(RINGS, NODES, WEIGHTS)
def test_update_is_remove_and_insert(ring, node, weight):
    assert ring.update(node, weight) == ring.remove(node).insert(node, weight)


# Merge and intersect.


@given(FAMILY, FAMILY, FAMILY)
def test_merge_with_equal_addresses_is_associative_commutative_idempotent(a, b, c):
    assert a.merge(b).merge(c) == a.merge(b.merge(c))
    assert a.merge(b) == b.merge(a)
    assert a.merge(a) is a
    assert a.merge(b).positions() == b.merge(a).positions()


@given(RINGS, RINGS, RINGS)
def test_merge_is_associative_and_commutative_except_for_addresses(a, b, c):
    assert a.merge(b).merge(c) == a.merge(b.merge(c))
    assert a.merge(b).weights() == b.merge(a).weights()


@given(RINGS, RINGS)
def test_merge_is_the_union_of_positions_with_its_own_addresses(a, b):
    merged = dict(a.merge(b).positions())
    ours, theirs = dict(a.positions()), dict(b.positions())
    assert merged.keys() == ours.keys() | theirs.keys()
    for node in merged.values():
        assert node == a.get(node.id, b.get(node.id))


@given(RINGS, RINGS)
def test_intersect_is_the_common_positions_with_the_others_addresses(a, b):
    common = dict(a.intersect(b).positions())
    ours, theirs = dict(a.positions()), dict(b.positions())
    assert common == {key: theirs[key] for key in theirs if key in ours}


@given(FAMILY, FAMILY)
def test_merge_and_intersect_with_equal_addresses_absorb_each_other(a, b):
    assert a.merge(a.intersect(b)) == a.intersect(a.merge(b)) == a


# Equality and JSON.


@given(RINGS, RINGS)
def test_rings_are_equal_exactly_if_their_positions_are(a, b):
    assert (a == b) == (a.positions() == b.positions())


@given(RINGS, st.randoms(use_true_random=False))
def test_ring_survives_json_in_any_order(ring, rng):
    value = json.loads(json.dumps(ring.to_json()))
    rng.shuffle(value["tree"])
    read = HashRing.from_json(value)
    assert read == ring
    assert read.to_json() == ring.to_json()


@given(RINGS, st.data())
@settings(max_examples=50)
def test_json_without_a_position_is_refused_unless_it_was_the_last(ring, data):
    assume(ring.number_nodes())
    value = ring.to_json()
    entry = data.draw(st.sampled_from(value["tree"]))
    value["tree"].remove(entry)
    name = entry["value"]["id"]
    if entry["key"] == position(f"{name}_{ring.weight(name)}"):
        assert HashRing.from_json(value).size() == ring.size() - 1
    else:
        with pytest.raises(ValueError, match="positions of"):
            HashRing.from_json(value)
