"""Bounds of Lamport times: no peer can use up the range of the numbers."""

from __future__ import annotations

from random import Random

from hypothesis import given, strategies as st

from clusterkit.core.ring import effects
from clusterkit.core.ring.membership import Membership
from clusterkit.core.ring.registers import (
    MAX_JUMP,
    MAX_TIME,
    NameEntry,
    Record,
    Registers,
    Stamp,
)
from clusterkit.core.ring.state import MARKS, Kind, RingMessage, RingState
from clusterkit.core.validation import U64
from clusterkit.core.vector_clock import VectorClock
from clusterkit.wire.codec import Codec
from clusterkit.wire.messages import CAST

edges = [0, 1, MAX_JUMP, MAX_JUMP + 1, MAX_TIME, MAX_TIME + 1, U64]
numbers = st.sampled_from(edges) | st.integers(0, U64)
names = st.sampled_from(["a", "b", "c"])
stamps = st.builds(Stamp, numbers, st.booleans(), names, numbers, numbers)
records = st.builds(Record, stamps, st.just("h"), st.just(1), st.just(1))
clocks = st.dictionaries(names, numbers).map(
    lambda counts: VectorClock.from_json({a: {"count": n} for a, n in counts.items()})
)


def fresh():
    node = Membership("a@a:1", incarnation=1, rng=Random(1))
    node.start()
    return node


def message_of_b(kind, state, number=0):
    marks = (number,) * MARKS[kind]
    return RingMessage(kind, state, marks).to_plain()


@st.composite
def messages(draw, ids):
    entries = draw(st.dictionaries(names, st.builds(NameEntry, stamps, records)))
    state = RingState(ids, Registers(entries), draw(clocks), draw(numbers))
    return message_of_b(draw(st.sampled_from(Kind)), state, draw(numbers))


@given(st.data())
def test_node_still_works_after_any_times_from_a_peer(data):
    node = fresh()
    for _ in range(3):
        ids = data.draw(st.sampled_from([node.state.ring_ids, frozenset({7})]))
        node.receive("b", data.draw(messages(ids)))
    assert node.state.lamport <= MAX_TIME + 3
    todo = [*node.insert("d@d:1"), *node.meet("e"), *node.remove("d"), *node.leave()]
    for effect in todo:
        if isinstance(effect, effects.Send | effects.HandOver):
            received = ["", list(effect.message)]
            Codec(1 << 20).encode([CAST, "_ring", "gossip", received, None])
    saved = node.to_plain(1.0)
    again = Membership.restore(saved, "a@a:1", rng=Random(1), now=2.0)
    assert again.state == node.state


@given(st.integers(0, MAX_TIME), numbers)
def test_lamport_time_is_accepted_up_to_the_largest_jump(own, received):
    node = fresh()
    node._local.advance_time(own)
    state = RingState(node.state.ring_ids, lamport=received)
    todo = node.receive("b", message_of_b(Kind.DIGEST, state))
    if received <= min(own + MAX_JUMP, MAX_TIME):
        assert node.state.lamport == max(own, received)
    else:
        assert todo == [effects.CountDrop("b", "invalid")]
        assert node.state.lamport == own


@given(st.sampled_from(["lamport", "tick"]), st.integers(MAX_JUMP + 1, U64))
def test_entry_with_a_time_beyond_the_bound_is_left_out(field, beyond):
    node = fresh()
    good = Stamp(1, True, "b", 1, 1)
    bad = good._replace(**{field: beyond})
    entries = {
        name: NameEntry(stamp, Record(good, "h", 1, 1))
        for name, stamp in (("a", good), ("b", good), ("c", bad))
    }
    state = RingState(node.state.ring_ids, Registers(entries), lamport=1)
    todo = node.receive("b", message_of_b(Kind.STATE, state))
    assert effects.CountDrop("b", "invalid", 1) in todo
    assert [n.id for n in node.members] == ["a", "b"]


@given(st.integers(MAX_JUMP + 1, U64))
def test_message_with_a_clock_beyond_the_bound_is_invalid(count):
    node = fresh()
    clock = VectorClock.from_json({"b": {"count": count}})
    state = RingState(node.state.ring_ids, clock=clock)
    todo = node.receive("b", message_of_b(Kind.DIGEST, state))
    assert todo == [effects.CountDrop("b", "invalid")]
