"""Strategies for annotations with values: what a program may try to send."""

import enum
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from typing import Annotated, Any
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pydantic
import pytest
from dateutil import tz
from django.db.models import IntegerChoices, TextChoices
from hypothesis import HealthCheck, reject, settings, strategies as st

from tests.durable.state import drawn_types
from tests.durable.state.drawn_types import JSON, Kind, a_map, few

MAX_MESSAGE = 16 * 1024
"""What the nodes accept. Only `LARGE` is near or over it."""

LARGE = "x" * (MAX_MESSAGE + 1)
WHOLE = 7_000_003
"""The only integer that is passed for a `float`."""

EITHER = UUID(int=7_000_003)
"""The only `UUID` that is passed for a `UUID | str`."""

may_show_large = pytest.mark.filterwarnings("ignore:Generating overly large repr")
"""Without this mark, a warning of Hypothesis about `LARGE` would hide a failure."""

BERLIN = ZoneInfo("Europe/Berlin")
SKIPPED = datetime(2026, 3, 29, 2, 30, tzinfo=BERLIN)

Colour = enum.Enum("Colour", {"RED": "red", "GREEN": 2})
Mode = enum.IntFlag("Mode", "READ WRITE")
Tier = enum.Enum("Tier", {"FREE": "free", "PRO": "pro"}, type=str)
Ratio = enum.Enum("Ratio", {"HALF": 0.5}, type=float)
Shirt = TextChoices("Shirt", "SMALL LARGE")
Stars = IntegerChoices("Stars", "ONE TWO")
Listed = enum.StrEnum("Listed", "UP DOWN")
Grant = enum.IntFlag("Grant", "READ WRITE")
REGISTERED = Listed, Grant
"""The enums that the tests register."""


def subclass_of(base):
    return type(f"Own{base.__name__.capitalize()}", (base,), {"__module__": __name__})


BASES = str, int, UUID, Decimal, datetime, date
OTHER_BASES = float, bytes, list, dict, tuple, set, timedelta
OWN = {base: subclass_of(base) for base in (*BASES, *OTHER_BASES)}


@dataclass(frozen=True)
class Unnamed:
    """No annotation names this class."""

    number: int = 0


@dataclass(frozen=True)
class Seat:
    row: int


class Signed(pydantic.BaseModel):
    """Its validator changes a value at each run."""

    tier: Tier
    text: Annotated[str, pydantic.AfterValidator(lambda text: f"{text}!")]


def one_of(annotation, *values):
    return Kind(annotation, st.sampled_from(values))


def members(cls):
    combined = [cls(0), cls(3)] if issubclass(cls, enum.Flag) else []
    return one_of(cls, *cls, *combined)


def read_only(array):
    array.flags.writeable = False
    return array


_BUFFER = np.arange(6.0)
ARRAYS = [
    _BUFFER,
    _BUFFER.reshape(2, 3).T,
    np.array([(1, 0.5)], [("count", "i4"), ("share", "f8")]),
    np.broadcast_to(_BUFFER, (2, 6)),
    read_only(np.arange(3)),
    np.array([{"a": [1]}, None]),
    np.ma.array([1, 2], mask=[False, True]),
]
ENUMS = Colour, Mode, Tier, Ratio, Shirt, Stars, *REGISTERED
HASHABLE = [
    *drawn_types.LEAVES.elements,
    *map(members, ENUMS),
    one_of(int, 2**64 - 1, -(2**63), 2**64),
    one_of(float, float("inf"), -0.0, 1e22, WHOLE),
    one_of(str, "1.10", "true", "null", "-x", " a ", '"', "[", ""),
    one_of(Decimal, Decimal("1.10"), Decimal("1E+3"), Decimal("-0")),
    one_of(
        datetime,
        datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN, fold=1),  # this hour repeats
        SKIPPED,
        datetime(2026, 7, 1, tzinfo=timezone(timedelta(hours=2), "CEST")),
        datetime(2026, 7, 1, tzinfo=tz.gettz("Europe/Berlin")),
    ),
    one_of(ZoneInfo, BERLIN),
    one_of(Path, Path("/tmp/a b"), Path()),
    one_of(IPv4Address, IPv4Address("127.0.0.1")),
    Kind(Fraction, st.fractions(-9, 9, max_denominator=9)),
    one_of(complex, 1 + 2j),
    one_of(Seat, Seat(1), Seat(2)),
    one_of(tuple[int, str], (1, "a")),
    one_of(OWN[str], OWN[str]("a")),
    one_of(OWN[int], OWN[int](1)),
    one_of(OWN[UUID], OWN[UUID](int=1)),
    one_of(OWN[Decimal], OWN[Decimal]("1.10")),
    one_of(OWN[date], OWN[date](2026, 7, 1)),
    one_of(OWN[datetime], OWN[datetime](2026, 7, 1, tzinfo=BERLIN)),
    one_of(OWN[float], OWN[float](0.5)),
    one_of(OWN[bytes], OWN[bytes](b"a")),
    one_of(OWN[tuple], OWN[tuple]([1])),
    one_of(OWN[timedelta], OWN[timedelta](1)),
]
LEAVES = [
    *HASHABLE,
    Kind(Any, JSON),
    Kind(bytearray, st.binary(max_size=3).map(bytearray)),
    one_of(float, float("nan")),
    one_of(Any, Unnamed()),
    one_of(UUID | str, EITHER, "a"),
    one_of(int | str | list[int] | Seat, 1, "1", [1], Seat(1)),
    one_of(str, LARGE),
    one_of(Signed, Signed(tier=Tier.PRO, text="a")),
    one_of(Counter[str], Counter("aab")),
    one_of(defaultdict[str, int], defaultdict(int, a=1)),
    one_of(OWN[list], OWN[list]([1])),
    one_of(OWN[dict], OWN[dict](a=1)),
    one_of(OWN[set], OWN[set]([1])),
]

MAKERS = [
    drawn_types.a_dataclass,
    drawn_types.a_slotted_dataclass,
    drawn_types.an_attrs_class,
    drawn_types.a_model,
    drawn_types.a_typed_dict,
    drawn_types.a_named_tuple,
]
_numbers = count()


def record(make, fields):
    """Return a new class. It gets a name of its own, because it is sent by its name."""
    cls = make({name: kind.annotation for name, kind in fields.items()})
    cls.__name__ = cls.__qualname__ = f"{cls.__name__}{next(_numbers)}"

    def build(values):
        try:
            return cls(**values)
        except pydantic.ValidationError:
            reject()

    values = st.fixed_dictionaries({name: kind.values for name, kind in fields.items()})
    return Kind(cls, values.map(build))


def ordered(item):
    kind = a_map(one_of(str, "b", "a"), item)
    return Kind(OrderedDict[str, item.annotation], kind.values.map(OrderedDict))


AROUND_ANY = [
    lambda k: Kind(list[k.annotation], few(k)),
    lambda k: Kind(tuple[k.annotation, ...], few(k).map(tuple)),
    lambda k: Kind(deque[k.annotation], few(k).map(deque)),
    lambda k: Kind(Annotated[k.annotation, ""] | None, k.values | st.none()),
    lambda k: a_map(one_of(str, "b", "a"), k),
    ordered,
    *(lambda k, make=make: record(make, {"a": k}) for make in MAKERS),
]
AROUND_HASHABLE = [
    lambda k: Kind(set[k.annotation], few(k).map(set)),
    lambda k: Kind(frozenset[k.annotation], few(k).map(frozenset)),
    lambda k: a_map(k, one_of(int, 1)),
]


def around(wrappers, kinds):
    return st.builds(lambda wrap, kind: wrap(kind), st.sampled_from(wrappers), kinds)


def larger(kinds):
    fields = st.dictionaries(st.sampled_from("abc"), kinds, min_size=1)
    return around(AROUND_ANY, kinds) | st.builds(
        record, st.sampled_from(MAKERS), fields
    )


def annotated(kind):
    return st.tuples(st.just(kind.annotation), kind.values)


KINDS = st.recursive(
    st.sampled_from(LEAVES) | around(AROUND_HASHABLE, st.sampled_from(HASHABLE)),
    larger,
    max_leaves=4,
)
ANNOTATED = KINDS.flatmap(annotated)
"""An annotation, and a value for it."""

WITH_ARRAYS = st.recursive(st.just(one_of(Any, *ARRAYS)), larger, max_leaves=3).flatmap(
    annotated
)
"""The same for numpy arrays inside containers and records."""

EACH_LEAF = st.tuples(*map(annotated, LEAVES))
"""The same for each of the kinds that the others are made of."""


def share_of_examples(share):
    """Return settings with a share of the examples that the profile has."""
    examples = max(2, round(settings().max_examples * share))
    return settings(max_examples=examples, suppress_health_check=list(HealthCheck))


def model_of(**fields):
    """Return a new model, and its instance, for an annotation and a value by field."""
    kinds = {name: one_of(*field) for name, field in fields.items()}
    cls = record(drawn_types.a_model, kinds).annotation
    return cls, cls(**{name: value for name, (_, value) in fields.items()})
