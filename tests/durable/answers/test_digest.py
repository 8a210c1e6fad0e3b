"""Two calls have the same digest if and only if they are the same call."""

from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from random import Random
from uuid import UUID

import numpy as np
import pytest
from hypothesis import given, strategies as st
from pydantic import BaseModel

from clusterkit import call, register
from clusterkit.errors import BadArguments
from clusterkit.wire.codec import Codec
from tests.durable.answers.digests import digest
from tests.promises import Promise


@register
@dataclass
class DigestLine:
    item: str
    extras: dict = field(default_factory=dict)
    seen: object = field(init=False, compare=False, default_factory=object)


@register
class DigestOrder(BaseModel):
    lines: list[DigestLine] = []
    express: bool = False


@register
class DigestColour(Enum):
    RED = 1
    BLUE = 2


def shuffled(value, rng):
    if type(value) is dict:
        items = rng.sample(list(value.items()), len(value))
        return {key: shuffled(item, rng) for key, item in items}
    if type(value) is set:
        return set(rng.sample(list(value), len(value)))
    return [shuffled(item, rng) for item in value] if type(value) is list else value


leaves = (
    st.none() | st.integers(-9, 9) | st.text("a.lv", max_size=2) | st.binary(max_size=2)
)
values = st.recursive(
    leaves | st.sets(leaves),
    lambda inner: st.lists(inner) | st.dictionaries(leaves, inner),
    max_leaves=8,
)


@Promise("idempotency-key-once")
@given(values, values, st.integers())
def test_digests_are_equal_as_their_arguments_are(one, other, seed):
    assert digest(one) == digest(shuffled(one, Random(seed)))
    assert (digest(one) == digest(other)) == (one == other)


@Promise("repeat-gets-first-answer")
def test_the_ways_to_write_one_call_have_one_digest():
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    line, same = DigestLine("x", {"a": 1, "b": 2}), DigestLine("x", {"b": 2, "a": 1})
    groups = [
        [digest(), digest(None, 1, ""), digest(None, 1.0, note="", tags=[])],
        [digest(None, 1, "x"), digest(note="x")],
        [digest(None, 1, "", "x")],
        [digest(to="x")],  # that is one of `rest`
        [digest("x")],
        [digest(a=1, b=2), digest(b=2, a=1)],
        [digest(marker=None)],
        [digest(True)],
        [digest(1), digest(1.0)],
        [digest(1.5)],
        [digest({1, 9}), digest(frozenset([9, 1]))],
        [digest([1, 9])],
        [digest([[1], 9])],
        [digest(line), digest(same)],
        [
            digest(DigestOrder(lines=[line])),
            digest(DigestOrder(lines=[same], express=False)),
        ],
        [digest(DigestOrder(lines=[line], express=True))],
        [digest(DigestColour.RED)],
        [digest(DigestColour.BLUE)],
        [digest(Decimal("1.50")), digest(Decimal("1.5"))],
        [digest(Decimal("1." + "0" * 40 + "1"))],
        [digest(Decimal(1)), digest(Decimal("1.000"))],
        [digest(Decimal(10)), digest(Decimal("1e1"))],
        [digest(Decimal("0.00")), digest(Decimal("-0"))],
        [digest(Decimal("NaN"))],
        [digest(noon), digest(noon.astimezone(timezone(timedelta(hours=2))))],
        [digest(noon.replace(tzinfo=None))],
        [digest(date(2030, 1, 1))],
        [digest(UUID(int=1))],
    ]
    assert [len(set(group)) for group in groups] == [1] * len(groups)
    assert len({group[0] for group in groups}) == len(groups)


@Promise("repeat-gets-first-answer")
@pytest.mark.usefixtures("own_names")
def test_a_digest_outlasts_a_new_parameter_or_field_with_a_default():
    old = register(make_dataclass("DigestItem", ["name"]))
    before = digest(old("x"), handler=call(lambda self, item: None))
    fields = ["name", ("count", int, 1), ("tags", list, field(default_factory=list))]
    new = register(make_dataclass("DigestItem", fields))
    handler = call(lambda self, item, express=False, *, note=None: None)
    assert digest(new("x"), handler=handler) == before
    assert digest(new("x", 2), handler=handler) != before


@Promise("old-data-opens")
@Promise("neighbouring-releases-cooperate")
def test_the_stored_form_of_a_digest_stays():
    arguments = {"b": [1.5, None], "a": {b"x"}}, DigestLine("x"), Decimal("1.50")
    assert (
        digest(*arguments, tags=date(2030, 1, 1)).hex()
        == "719eb4db96f1ea1d75f20005d326628e"
    )


def test_a_field_without_a_default_costs_no_encoding(monkeypatch):
    encoded = []
    monkeypatch.setattr(Codec, "encode", lambda _, value: encoded.append(value) or b"")
    digest(DigestLine("x"))
    assert encoded == []


def test_an_argument_that_cannot_be_sent_is_refused():
    circle = []
    circle += [circle, circle]
    for value in (object(), circle, 2**70, "\ud800"):
        with pytest.raises(BadArguments, match="needs arguments that can be sent"):
            digest(value)


def test_equal_values_of_numpy_have_one_digest():
    array = np.arange(6).reshape(2, 3)
    assert digest(array) == digest(np.asfortranarray(array)) != digest(array.T)
    assert digest(array) != digest(array + 1)
    assert digest("ann", np.float32(1), np.str_("a")) == digest("ann", note="a")


def test_no_argument_equals_a_default_of_numpy(own_names):
    def with_default(default):
        cls = register(make_dataclass("Fit", [("rates", tuple, default)]))
        return digest(cls((0.5,)))

    assert with_default((np.float64(0.5),)) == with_default(()) != with_default((0.5,))
