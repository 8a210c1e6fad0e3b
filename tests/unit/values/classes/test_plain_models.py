"""The shortcuts `compiled_codec` and `model` build what the general way builds, and refuse the same."""

import datetime as dt
import random
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from enum import Enum, StrEnum
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

import msgpack
import pytest
from pydantic import (
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Discriminator,
    Field,
    FutureDatetime,
    Json,
    RootModel,
    StringConstraints,
    Tag,
    create_model,
    model_validator,
)
from typing_extensions import TypedDict

from clusterkit.values.classes import field_codec
from clusterkit.values.classes.class_codecs import FINGERPRINT, StoredContext
from clusterkit.values.classes.model_codec import is_plain_model
from clusterkit.values.classes.register import register
from clusterkit.values.packed import compiled_instances, extensions as ext
from clusterkit.values.validation import Undecodable
from clusterkit.wire import messages as m
from clusterkit.wire.stored_values import decode_stored
from clusterkit.wire.stream_values import decode_value
from tests.property.both_ways import codec_without
from tests.unit.values.carrying import carry, encode, stored

pytestmark = pytest.mark.usefixtures("own_names")


class Size(StrEnum):
    SMALL = "s"


class Colour(Enum):
    RED = 1


class Pair(NamedTuple):
    a: int
    b: int


class Counts(TypedDict):
    a: float


class Part(BaseModel):
    type: Literal["part"] = "part"
    parts: list["Part"] = []


class Other(BaseModel):
    type: Literal["other"]


class Draining(BaseModel):
    @model_validator(mode="before")
    @classmethod
    def drain(cls, values):
        values.clear()
        return values


class Private(BaseModel):
    _seen: int = 0


@dataclass
class Point:
    a: float


def grown(items):
    items.append(0)
    return items


MOMENT = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)

# Each annotation has values that fit it, or nearly do.
PLAIN = [
    (int, [1, True, 1.0, "1"]),
    (float, [1.5, 1, float("nan")]),
    (Annotated[int, Field(ge=0)], [0, -1]),
    (Annotated[int, Field(strict=False)], [1, "1"]),
    (Annotated[str, StringConstraints(to_upper=True)], ["a", b"a"]),
    (Annotated[str, Field(alias="other")], ["a"]),
    (int | str | None, [None, 1, "1"]),
    (Any, [{"a": [(1, {2})]}, Part()]),
    (list[float], [[1, 2.5], (1.0,)]),
    (tuple[int, float], [(1, 2), [1, 2]]),
    (frozenset[float], [frozenset({1}), {1.0}]),
    (dict[str, list[float]], [{"a": [1]}, {1: []}]),
    (Counts, [{"a": 1}, {"a": 1.0, "b": 2}]),
    (Decimal, [Decimal("1.10"), 0]),
    (UUID, [UUID(int=1), str(UUID(int=1))]),
    (dt.date, [MOMENT.date(), MOMENT]),
    (FutureDatetime, [MOMENT, MOMENT.replace(year=2999)]),
    (Literal["a", 1], ["a", True]),
    (Size, [Size.SMALL, "x"]),
    (Annotated[Size, Field(strict=False)], [Size.SMALL]),
    (list[Size], [[Size.SMALL], []]),
    (set[Colour], [{Colour.RED}, {1}]),
    (Part, [Part(parts=[Part()]), {"parts": []}]),
    (Annotated[Part | Other, Field(discriminator="type")], [Part(), {"type": "other"}]),
    (Point, [Point(1), {"a": 1}]),
]
NOT_PLAIN = [
    (Annotated[list[int], BeforeValidator(grown)], [[1]]),
    (list[Annotated[list[int], BeforeValidator(grown)]] | int, [[[1]]]),
    (
        Annotated[
            Annotated[int, Tag("n")] | Annotated[str, Tag("s")], Discriminator(str)
        ],
        [1],
    ),
    (Literal[Size.SMALL], [Size.SMALL]),
    (Pair, [(1, 2)]),
    (Counter[str], [{"a": 1}]),
    (OrderedDict[str, int], [{"a": 1}]),
    (deque[int], [[1]]),
    (Json[list[int]], [[1], "[1]"]),
    (dict[str, Draining], [{"a": {"b": 1}}]),
    (Private, [{}]),
]
CONFIGS = [
    ConfigDict(),
    ConfigDict(extra="allow"),
    ConfigDict(extra="forbid", frozen=True),
    ConfigDict(str_strip_whitespace=True, validate_assignment=True),
    ConfigDict(use_enum_values=True, alias_generator=lambda name: name.upper()),
]


@pytest.fixture
def ways(monkeypatch):
    """Return codecs with both shortcuts, with `model` alone, and with neither."""
    monkeypatch.setattr(compiled_instances, "PAUSE", 0)
    for cls in (Colour, Part, Point):
        register(cls)
    return [
        codec_without(off) for off in ("", "compiled_codec", "compiled_codec,model")
    ]


def described(value):
    """Return all that a program can see of a value, with its types and order."""
    if isinstance(value, Undecodable):
        return value.reason
    if not isinstance(value, BaseModel):
        return repr(value)
    return repr([vars(value), sorted(value.model_fields_set), value.model_extra])


def variants(data):
    """Yield an encoded instance, and what another version or a fault makes of it."""
    yield data
    name, content = msgpack.unpackb(msgpack.unpackb(data).data, strict_map_key=False)
    for other in (
        *({k: v for k, v in content.items() if k != key} for key in content),
        dict(reversed(content.items())),
        *(content | {key: 1} for key in ("more", "=", "==", "=_x", 5, FINGERPRINT)),
        content | {FINGERPRINT: b"else"},
        list(content),
    ):
        yield msgpack.packb(msgpack.ExtType(ext.INSTANCE, msgpack.packb([name, other])))


def assert_same(ways, instance):
    message = encode(instance)[len(msgpack.packb([m.REPLY, 1])) :]
    for data in variants(message):
        assert len({described(decode_value(way, data)) for way in ways}) == 1
    for data in variants(stored(instance)):
        seen = []
        for way in ways:
            context = StoredContext()
            value = decode_stored(way, data, context)
            seen.append((described(value), context.unchecked))
        assert seen[0] == seen[1] == seen[2]


def test_both_ways_agree_on_each_type(ways):
    for annotation, values in PLAIN + NOT_PLAIN:
        cls = register(create_model("Thing", x=annotation))
        assert is_plain_model(cls) == ((annotation, values) in PLAIN), annotation
        for value in values:
            assert_same(ways, cls.model_construct(x=value))


@pytest.mark.parametrize("count", [20, 300])
def test_both_ways_agree_on_random_models(ways, count):
    chance = random.Random(count)
    for _ in range(count):
        kinds = chance.sample(PLAIN + NOT_PLAIN[:2], chance.randrange(4))
        fields, given = {}, {}
        for name, (annotation, values) in zip("abc", kinds, strict=False):
            fields[name] = annotation, chance.choice([..., None, values[0]])
            if fields[name][1] is ... or chance.random() < 0.7:
                wrong = chance.choice(PLAIN)[1]
                given[name] = chance.choice(values if chance.random() < 0.9 else wrong)
        cls = create_model("Thing", __config__=chance.choice(CONFIGS), **fields)
        assert_same(ways, register(cls).model_construct(**given))


def test_only_the_general_way_compares_the_values_of_a_plain_model(ways, monkeypatch):
    compared = []
    monkeypatch.setattr(field_codec, "_restore", lambda *a, **_: compared.append(a))
    for way, expected in zip(ways, (0, 0, 1), strict=True):
        assert decode_value(way, stored(Part())) == Part()
        assert len(compared) == expected


def test_a_model_with_a_constructor_of_its_own_is_not_plain():
    class Initialised(BaseModel):
        def __init__(self, **values):
            super().__init__(**values)

    class Validated(BaseModel):
        @classmethod
        def model_validate(cls, data, *, by_name=None, **options):
            return super().model_validate(data, by_name=by_name, **options)

    incomplete = create_model("Incomplete", x="Unknown")
    for cls in (Initialised, Validated, Private, RootModel[int], incomplete):
        assert not is_plain_model(cls)


@pytest.mark.parametrize("name", ["class", "a-b", "a.b", "it's", "\ufb01le", "größe"])
def test_a_field_may_have_any_name(name):
    cls = register(create_model("Thing", **{name: int}))
    assert dict(carry(cls(**{name: 1}))) == {name: 1}


def test_a_dataclass_may_have_no_fields():
    cls = register(make_dataclass("Nothing", []))
    assert carry(cls()) == cls()


@pytest.mark.parametrize("length", [1, 100])
def test_a_list_of_any_length_arrives_as_it_was(length):
    numbers = Annotated[list[float], BeforeValidator(grown)]
    for annotation, item in ((numbers, 1), (list[Size], Size.SMALL)):
        cls = register(create_model("Thing", x=annotation))
        assert repr(carry(cls.model_construct(x=[item] * length)).x) == repr(
            [item] * length
        )
