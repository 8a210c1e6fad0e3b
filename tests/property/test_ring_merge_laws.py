"""Laws of merging ring states, and robustness against any message."""

from __future__ import annotations

from random import Random

from hypothesis import given, strategies as st

from clusterkit.core.ring.membership import Membership
from clusterkit.core.ring.registers import NameEntry, Record, Registers, Stamp
from clusterkit.core.ring.state import MARKS, Kind, RingMessage, RingState
from clusterkit.core.vector_clock import VectorClock

NOW = 1000.0

names = st.sampled_from(["a", "b", "c", "d"])
small = st.integers(0, 4)
stamps = st.builds(Stamp, small, st.booleans(), names, small, small)
records = st.builds(
    Record, stamps, st.sampled_from(["h", "i"]), st.integers(1, 3), st.integers(1, 3)
)


ages = st.integers(0, 9)


@st.composite
def entry(draw):
    member = draw(stamps)
    age = 0 if member.present else draw(ages)
    return NameEntry(member, draw(records), 0.0 if member.present else NOW - age)


clocks = st.dictionaries(names, small).map(
    lambda counts: VectorClock.from_json({a: {"count": n} for a, n in counts.items()})
)
maps = st.dictionaries(names, entry(), max_size=4).map(Registers)
ids = st.frozensets(st.integers(1, 3), min_size=1)


@st.composite
def ring_state(draw):
    entries = draw(maps)
    written = [s.lamport for e in entries.values() for s in (e.member, e.record.stamp)]
    lamport = max(written, default=0) + draw(small)
    return RingState(draw(ids), entries, draw(clocks), lamport)


states = ring_state()


def exact(entries):
    """Return the entries with their times of removal, which equality ignores."""
    return {name: (entry, entry.removed_at) for name, entry in entries.items()}


@given(maps, maps)
def test_merge_of_maps_is_commutative(one, other):
    assert exact(one.merge(other)) == exact(other.merge(one))


@given(maps, maps, maps)
def test_merge_of_maps_is_associative(one, two, three):
    assert exact(one.merge(two).merge(three)) == exact(one.merge(two.merge(three)))


@given(maps, maps)
def test_merge_of_maps_is_idempotent_and_includes_both(one, other):
    merged = one.merge(other)
    for part in (one, other, merged):
        assert merged.merge(part) is merged
    assert one.merge(one) is one


@given(states, states)
def test_merge_of_states_is_commutative(one, other):
    assert one.merge(other) == other.merge(one)


@given(states, states, states)
def test_merge_of_states_is_associative(one, two, three):
    assert one.merge(two).merge(three) == one.merge(two.merge(three))


@given(states, states)
def test_merge_of_states_is_idempotent_and_includes_both(one, other):
    merged = one.merge(other)
    for part in (one, other, merged):
        assert merged.merge(part) == merged
        assert merged.clock.descends(part.clock)


@given(states, states)
def test_patch_has_the_same_entries_as_merge(one, other):
    patched, merged = one.patch(other), one.merge(other)
    assert patched.entries == merged.entries
    assert patched.ring_ids == merged.ring_ids
    assert patched.clock.descends(one.clock)


@given(maps, maps)
def test_digests_and_canonical_bytes_are_equal_exactly_if_the_maps_are(one, other):
    assert (one.digest == other.digest) == (one == other)
    assert (one.canonical() == other.canonical()) == (one == other)


@given(st.permutations(["a", "b", "c", "d"]), st.data())
def test_digest_does_not_depend_on_the_order_of_names(order, data):
    entries = {name: data.draw(entry()) for name in "abcd"}
    mixed = {name: entries[name] for name in order}
    assert Registers(entries).digest == Registers(mixed).digest


@given(states)
def test_state_survives_encoding(state):
    back, dropped = RingState.from_plain(state.to_plain(NOW), NOW)
    assert (back, dropped) == (state, 0)
    assert exact(back.entries) == exact(state.entries)


@given(states, states)
def test_both_sides_find_the_same_conflicts(one, other):
    assert [(name, b, a) for name, a, b in one.conflicts(other)] == list(
        other.conflicts(one)
    )


@given(maps, maps)
def test_older_map_merged_with_the_changes_equals_the_newer(one, other):
    newer = one.merge(other)
    assert one.merge(newer.changed_since(one)) == newer


# Messages of any kind: valid, malformed, and in between.

scalars = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=3)
junk = st.recursive(
    scalars | st.binary(max_size=3),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.text(max_size=2) | st.integers(), inner, max_size=3)
    ),
    max_leaves=12,
)


@st.composite
def messages(draw):
    kind = draw(st.sampled_from(Kind))
    marks = draw(st.tuples(*[st.integers(0, 2)] * MARKS[kind]))
    plain = RingMessage(kind, draw(states), marks).to_plain(NOW)
    return [*plain[:1], list(plain[1]), *plain[2:]]


@st.composite
def broken(draw):
    """Draw a message in which one part, at any depth, is replaced by junk."""
    message = draw(messages())
    node = message
    while True:
        at = draw(st.integers(0, len(node) - 1))
        if not isinstance(node[at], list) or not node[at] or draw(st.booleans()):
            node[at] = draw(junk)
            return message
        node = node[at]


def member_of_a_ring():
    membership = Membership("a@h:1", incarnation=1, rng=Random(1))
    membership.minsert(["b@h:2", "c@h:3"])
    membership.meet("d")
    return membership


@given(names, st.lists(messages() | broken() | junk, max_size=4))
def test_no_message_raises_or_removes_the_node_from_its_own_state(sender, received):
    membership = member_of_a_ring()
    for message in received:
        membership.receive(sender, message)
        assert membership.is_member("a")
        saved = membership.to_plain(NOW)
        again = Membership.restore(saved, "a@h:1", rng=Random(2), now=NOW)
        assert again.state.entries == membership.state.entries


@given(st.lists(messages(), min_size=1, max_size=4), st.data())
def test_lamport_time_never_falls(received, data):
    membership = member_of_a_ring()
    for message in received:
        before = membership.state.lamport
        membership.receive(data.draw(st.sampled_from("bcd")), message)
        assert membership.state.lamport >= max(before, message[1][3])
