"""Tests of records: their fields, and the fast checks."""

from __future__ import annotations

import math
from functools import reduce

import msgpack
import pytest
from hypothesis import given, strategies as st

from clusterkit.values.validation import MAX_DEPTH
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec
from clusterkit.wire.receiver import HAS_DEEP_VALUES, check_records

EXAMPLES = {
    m.CALL: ["counter", "add", [1], {"by": 2}, 7, 5_000],
    m.CAST: ["counter", "add", [1], None],
    m.REPLY: [7, object()],
    m.FAULT: [7, "noproc", []],
    m.CANCEL: [7],
    m.MONITOR: [1, "counter"],
    m.DEMONITOR: [1],
    m.DOWN: [1, "crashed"],
    m.CHOKE: ["counter"],
    m.UNCHOKE: ["counter"],
    m.REFUSED: ["counter", 3],
    m.CHUNK: [7, 0, 0, b"piece"],
    m.CREDIT: [7, 1, 262_144],
    m.OPEN: ["files", "read", [1], {"by": 2}, 7, 30_000, 262_144],
    m.END: [7, 0, "", []],
    m.FRAGMENT: [1, 0, b"piece"],
    m.PING: [1],
    m.PONG: [1],
    m.BYE: [],
}
KINDS = pytest.mark.parametrize("kind", EXAMPLES, ids=m.NAMES.get)


def test_every_kind_has_fields_and_a_name():
    assert EXAMPLES.keys() == m.FIELDS.keys() == m.NAMES.keys()


@KINDS
def test_a_record_with_its_fields_is_well_formed(kind):
    assert m.well_formed([kind, *EXAMPLES[kind]])


@KINDS
def test_fields_of_a_later_version_are_allowed(kind):
    assert m.well_formed([kind, *EXAMPLES[kind], "later", {}])


@KINDS
def test_a_record_that_lacks_its_last_field_is_refused(kind):
    assert not m.well_formed([kind, *EXAMPLES[kind]][:-1])


@pytest.mark.parametrize(
    ("kind", "index"),
    [
        (kind, index)
        for kind, fields in EXAMPLES.items()
        for index in range(len(fields))
        if (kind, index) != (m.REPLY, 1)
    ],
)
def test_a_field_of_another_type_is_refused(kind, index):
    fields = list(EXAMPLES[kind])
    fields[index] = 1.5
    assert not m.well_formed([kind, *fields])


@pytest.mark.parametrize(
    "record",
    [None, 1, "Call", b"\x01", {}, [], [None], ["1"], [0], [13], [14], [35]],
)
def test_anything_but_a_record_is_refused(record):
    assert not m.well_formed(record)


def test_only_records_about_the_connection_are_unnumbered():
    unnumbered = {kind for kind in m.FIELDS if kind >= m.UNNUMBERED}
    assert unnumbered == {m.PING, m.PONG, m.BYE}


USUAL = pytest.mark.parametrize("kind", [m.CALL, m.CAST, m.REPLY], ids=m.NAMES.get)


@KINDS
def test_only_calls_casts_and_replies_are_usual(kind):
    record = [kind, *EXAMPLES[kind]]
    assert m.unusual([record]) == [record] * (kind not in (m.CALL, m.CAST, m.REPLY))


@USUAL
def test_a_record_with_more_or_fewer_fields_is_unusual(kind):
    record = [kind, *EXAMPLES[kind], None, None, None, None]
    others = [record[:n] for n in range(len(record)) if n != len(m.FIELDS[kind]) + 1]
    assert m.unusual(others) == others


@USUAL
@pytest.mark.parametrize("value", [1, 1.5, True, None, "x", b"x", [], (), {}])
def test_each_field_of_a_usual_record_is_checked(kind, value):
    for index, types in enumerate(m.FIELDS[kind], 1):
        record = [kind, *EXAMPLES[kind]]
        record[index] = value
        fits = type(value) in types or object in types
        assert m.unusual([record]) == ([] if fits else [record])


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(0, 40) | st.text(max_size=3),
    lambda inner: (
        st.lists(inner, max_size=7)
        | st.dictionaries(st.text(max_size=2), inner, max_size=3)
    ),
)
ALMOST_RECORDS = st.builds(
    lambda kind, fields, changes: [kind, *(changes.get(i, f) for i, f in fields)],
    st.sampled_from(sorted(EXAMPLES)),
    st.sampled_from([list(enumerate(fields)) for fields in EXAMPLES.values()]),
    st.dictionaries(st.integers(0, 6), VALUES | st.builds(object), max_size=2),
)


@given(ALMOST_RECORDS | VALUES)
def test_a_record_is_unusual_or_well_formed(record):
    assert m.unusual([record]) or m.well_formed(record)


@pytest.mark.parametrize(
    ("timeout", "budget"),
    [
        (0.0, 1),
        (0.0004, 1),
        (1.5, 1_500),
        (1e9, 0),
        (1e20, 0),
        (math.inf, 0),
    ],
)
def test_a_budget_is_in_ms_and_zero_for_a_very_long_timeout(timeout, budget):
    assert m.budget_ms(timeout) == budget


def test_the_longest_budget_fits_into_its_field():
    assert m.budget_ms(math.nextafter(m.MAX_BUDGET, 0)) < 2**64


MANY_RECORDS = st.lists(ALMOST_RECORDS, min_size=1, max_size=4) | st.builds(
    lambda kind, fields, n, change: [[kind, *fields]] * n + change,
    st.sampled_from(sorted(EXAMPLES)),
    st.sampled_from([*EXAMPLES.values(), ["a", "e", [1, {"b": 2}], None]]),
    st.integers(1, 3),
    st.lists(ALMOST_RECORDS | VALUES, max_size=1),
)


@given(MANY_RECORDS | VALUES.filter(lambda value: type(value) is list and value))
def test_each_record_of_a_frame_is_judged_alone(records):
    assert m.unusual(records) == [r for r in records if m.unusual([r])]


@pytest.mark.parametrize("kind", [True, 1.0, 2.0, 3.0])
def test_a_kind_that_only_equals_a_number_is_unusual(kind):
    assert not m.unusual([[int(kind), *EXAMPLES[kind]]])
    assert m.unusual([[kind, *EXAMPLES[kind]]])


@USUAL
@pytest.mark.parametrize("flat", [0, 1, 40, 400])
@pytest.mark.parametrize("levels", [MAX_DEPTH - 4, MAX_DEPTH, MAX_DEPTH + 1])
def test_a_deep_value_is_found_behind_flat_ones(kind, flat, levels):
    def record_with(value):
        if kind == m.REPLY:
            return [kind, 7, value]
        return [kind, "a", "e", [value], None, *EXAMPLES[kind][m.KWARGS :]]

    deep = reduce(lambda inner, _: [inner], range(levels), 0)
    body = msgpack.packb([*[record_with({"n": 1})] * flat, record_with(deep)])
    codec = Codec(2**20)
    needs = check_records(codec.decode(body), is_shallow=codec.is_shallow(body))
    assert needs == (HAS_DEEP_VALUES if levels > MAX_DEPTH else 0)


@pytest.mark.parametrize(
    "other",
    [[m.CAST, "b", "e", [], None], [m.CALL, "a", "e", [], None, 7, 0], [m.CHOKE, "a"]],
)
def test_one_other_record_among_casts_to_an_actor_is_noticed(other):
    casts = [[m.CAST, "a", event, [], None] for event in "ef"]
    assert m.are_casts_to("a", casts)
    assert not m.are_casts_to("a", [*casts, other])
