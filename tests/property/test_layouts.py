"""The shortcut `compiled_codec` gives the bytes, values and errors of the general way."""

import datetime as dt
import enum
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields, is_dataclass, make_dataclass
from decimal import Decimal
from itertools import count
from random import Random
from typing import Annotated, Any, Generic, Literal, NewType, TypeVar
from uuid import UUID

import msgpack
import pytest
from pydantic import (
    AwareDatetime,
    BaseModel,
    ConfigDict,
    Field,
    create_model,
    field_validator,
)

from clusterkit.values.classes import registration
from clusterkit.values.classes.register import register
from clusterkit.values.packed import (
    compiled_codec,
    compiled_instances,
    extensions as ext,
)
from clusterkit.values.packed.codec_compiler import compile_codec
from clusterkit.values.packed.native_validation import HAS_ORMSGPACK
from clusterkit.values.validation import MAX_DEPTH, Undecodable
from clusterkit.wire import messages as m
from clusterkit.wire.codec import MAX_PACKED
from clusterkit.wire.stream_values import decode_value, encode_value
from tests.property.both_ways import BothWays, codec_without
from tests.property.fuzz.mutator import TEARS
from tests.property.wire_values import SCALARS, strictly


class Size(enum.StrEnum):
    SMALL = "s"
    TINY = "s"


class Rights(enum.Flag):
    READ = 1
    WRITE = 2


@dataclass(frozen=True)
class Point:
    x: float


@dataclass(frozen=True)
class Spot(Point):
    pass


class Item(BaseModel):
    count: int = Field(1, gt=0)
    at: Point | None = None


T = TypeVar("T")


@dataclass
class Box(Generic[T]):
    content: T


MOMENT = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
TYPES = [
    (str, ["", "ü" * 40]),
    (int, [0, -(2**63), 2**64 - 1]),
    (float, [1.5, 1, float("nan")]),
    (bool, [True]),
    (bytes, [b"\x91"]),
    (None, [None]),
    (Any, [1, "a", None]),
    (int | str | None, [1, "a", None]),
    (Literal["a", 1], ["a", 1]),
    (NewType("Id", int), [1]),
    (Annotated[int, Field(gt=0)], [1, -1]),
    (dt.datetime, [MOMENT]),
    (AwareDatetime, [MOMENT, MOMENT.replace(tzinfo=None)]),
    (Box[int], [Box(1)]),
    (dict[str, int] | list[int] | None, [{"a": 1}, [1], None]),
    (tuple[float, str], [(1.5, "a")]),
    (tuple[Point], [(Point(1),)]),
    (
        Point | Size | UUID | Literal[1] | bytes,
        [Point(1), Size.TINY, UUID(int=1), 1, b"a"],
    ),
    (dt.date | dt.timedelta, [MOMENT.date(), dt.timedelta(1, 2)]),
    (UUID | None, [UUID(int=1), None]),
    (Decimal, [Decimal("1.10")]),
    (Size, [Size.TINY]),
    (Rights, [Rights.READ]),
    (list, [[], [1, "a"]]),
    (list[str], [["a"] * 20]),
    (list[Literal["a"]], [["a"]]),
    (dict, [{}, {"a": 1, 2: None, b"c": 1.5}]),
    (dict[str, Point], [{"a": Point(1), "b": Point(2)}]),
    (dict[int, list[dt.date]], [{1: [MOMENT.date()]}]),
    (tuple[int, ...], [(), (1, 2)]),
    (tuple[Item, ...], [(Item(), Item(count=2, at=Point(1)))]),
    (set[str], [{"b", "a", "c"}]),
    (frozenset[Point], [frozenset({Point(2), Point(1)})]),
    (list[Point | Item], [[Item(), Point(1)]]),
]
"""Annotations that have a codec, each with values that it takes."""

ODD = (
    *(
        2**64,
        "\ud800",
        bytearray(b"a"),
        1j,
        Spot(1),
        Point("a"),
        Point([{1.5: 0}]),
    ),
    *(
        {1.5: 0},
        {True: 0},
        {Size.SMALL: 0},
        Counter("a"),
        [[1]],
        [0] * 40,
        ({None: 0},),
    ),
    *(Rights.READ | Rights.WRITE, Item.model_construct(count="a"), "b", [1j]),
)
CONFIGS = (ConfigDict(), ConfigDict(extra="allow"), ConfigDict(extra="forbid"))
OPTIONS = ({}, {"kw_only": True}, {"frozen": True, "slots": True})
NUMBERS = count()


def seen(value):
    """Return all that a program can see of a value, with its types and order."""
    if type(value) in SCALARS:
        return strictly(value)
    if isinstance(value, BaseModel):
        state = value.model_fields_set, value.model_extra, value.__pydantic_private__
        return type(value), seen(vars(value)), strictly(state)
    if isinstance(value, Undecodable):
        return value.reason
    if is_dataclass(value):
        return type(value), [seen(getattr(value, f.name)) for f in fields(value)]
    if type(value) is dict:
        return dict, [(seen(key), seen(item)) for key, item in value.items()]
    if type(value) in (list, tuple):
        return type(value), [seen(item) for item in value]
    return strictly(value)


@pytest.fixture(autouse=True)
def ways(own_names):
    for cls in (Size, Rights, Point, Spot, Item, Box):
        register(cls)
    return BothWays(view=seen)


def holder(annotation, *, is_model=False):
    name = f"Holder{next(NUMBERS)}"
    if is_model:
        return register(create_model(name, x=annotation)).model_construct
    return register(make_dataclass(name, [("x", annotation)]))


def compare(ways, value):
    """Send a value both ways; return its bytes, or None."""
    ways.send([m.REPLY, 1, value])
    data = ways.agree(lambda codec: encode_value(codec, value))
    if data is not None:
        ways.read(data)
    return data


def record(name, content):
    return msgpack.ExtType(ext.INSTANCE, msgpack.packb([name, content]))


@pytest.mark.parametrize("is_model", [False, True])
def test_each_type_takes_its_codec_and_other_values_fare_alike(
    ways, monkeypatch, is_model
):
    monkeypatch.setattr(compiled_instances, "PAUSE", 0)
    for annotation, values in TYPES:
        make = holder(annotation, is_model=is_model)
        for value in values:
            packed = compiled_instances.pack_instance(make(x=value), MAX_DEPTH)
            assert msgpack.packb(packed) == compare(ways, make(x=value)), annotation
            instance = compiled_instances.unpack_instance(packed.data, MAX_DEPTH)
            assert seen(instance) == seen(
                decode_value(ways.long, msgpack.packb(packed))
            )
        for value in (*ODD, *(values[-1] for _, values in TYPES)):
            compare(ways, make(x=value))


def any_instance(rng, levels=2):
    """Return an instance of a new class, now and then with an odd value."""
    types, values = {}, {}
    for name in "abcdefghijklmnopq"[: rng.choice((0, 1, 2, 3, 3, 8, 15))]:
        types[name], choices = rng.choice(TYPES)
        values[name] = rng.choice(ODD if rng.random() < 0.03 else choices)
        if levels and rng.random() < 0.1:
            inner = any_instance(rng, levels - 1)
            types[name], values[name] = list[type(inner)], [inner, inner]
    name = f"C{next(NUMBERS)}".ljust(rng.choice((0, 31, 32)), "_")
    if rng.random() < 0.5:
        cls = make_dataclass(name, types.items(), **rng.choice(OPTIONS))
        return register(cls)(**values)
    defaults = {key: (types[key], values[key]) for key in types}
    cls = register(create_model(name, __config__=rng.choice(CONFIGS), **defaults))
    given = {key for key in values if rng.random() < 0.8}
    return cls.model_construct(given, **values, **rng.choice(({}, {}, {"more": 1})))


def torn(rng, data):
    """Damage the bytes of one extension value, and keep those around it whole."""
    name, content = msgpack.unpackb(data, strict_map_key=False)
    fields = content if type(content) is dict else {}
    inner = [key for key, value in fields.items() if type(value) is list and value]
    key = rng.choice(inner) if inner and rng.random() < 0.5 else None
    item = key and content[key][0]
    if type(item) is msgpack.ExtType and item.code == ext.INSTANCE:
        content[key][0] = item._replace(data=torn(rng, item.data))
        return msgpack.packb([name, content])
    damaged = bytearray(data)
    rng.choice(TEARS)(rng, damaged)
    return bytes(damaged)


@pytest.mark.parametrize("classes", [25, 250])
def test_random_classes_and_their_damaged_bytes_fare_alike(ways, sim_seed, classes):
    rng, taken = Random(sim_seed), 0
    for _ in range(classes):
        instance = any_instance(rng)
        taken += compiled_instances.pack_instance(instance, MAX_DEPTH) is not None
        registration.derived.clear()  # ends a pause
        ways.store(instance)
        data = compare(ways, instance)
        for _ in range(20 if data else 0):
            damaged = torn(rng, msgpack.unpackb(data).data)
            ways.read(msgpack.packb(msgpack.ExtType(ext.INSTANCE, damaged)))
    assert taken > classes / 4


AROUND = [
    (lambda cls: cls, lambda item: item),
    (lambda cls: cls | None | bytes, lambda item: item),
    (lambda cls: list[cls | None], lambda item: [item, None, item]),
    (lambda cls: tuple[cls, ...] | str, lambda item: (item, item)),
    (lambda cls: dict[str, list[cls]], lambda item: {"a": [item], "b": []}),
    (lambda cls: list[dict[int, tuple[cls, ...]]], lambda item: [{1: (item,)}, {}]),
    (lambda cls: tuple[cls | list[int], cls], lambda item: ([1], item)),
    (lambda cls: list[cls | list[int]], lambda item: [[1], item]),
]
"""Makers of an annotation around a class, each with a maker of its value."""


def any_nested(rng):
    """Return an instance of a new class, with further instances inside."""
    instance = any_instance(rng, 1)
    for _ in range(rng.randint(1, 3)):
        annotate, wrap = rng.choice(AROUND)
        make = holder(annotate(type(instance)), is_model=rng.random() < 0.4)
        instance = make(x=wrap(instance))
    return instance


def rows_in(data):
    """Return the payload of a Reply's value if it has rows, else None."""
    value = data and msgpack.unpackb(data)[m.VALUE]
    return value.data if value and value.code == ext.ROWS else None


@pytest.mark.parametrize("classes", [25, 250])
def test_random_rows_and_their_damaged_bytes_fare_alike(ways, sim_seed, classes):
    rng, taken = Random(sim_seed), 0
    for _ in range(classes):
        instance = any_nested(rng)
        rows = rows_in(ways.send([m.REPLY, 1, instance]))
        ways.send([m.CAST, "a", "e", [[instance], (instance,)], {"k": {1: instance}}])
        taken += rows is not None
        shape = rows and len(
            msgpack.packb(msgpack.unpackb(rows, strict_map_key=False)[:2])
        )
        for _ in range(20 if rows else 0):
            start = rng.choice((0, shape, shape))  # mostly the shape stays whole
            damaged = bytearray(rows[start:])
            rng.choice(TEARS)(rng, damaged)
            value = msgpack.ExtType(ext.ROWS, rows[:start] + damaged)
            ways.read(msgpack.packb(value))
    assert taken > classes / 4


def changed_fields(rng, types):
    """Return the fields of a class's next version."""
    items, at = [*types.items()], rng.randrange(len(types))
    name, annotation = items[at]
    other, (default, *_) = rng.choice(TYPES)
    match rng.choice(("same", "add", "need", "remove", "reorder", "rename", "retype")):
        case "add":
            items.insert(at, ("new", other, field(default_factory=lambda: default)))
        case "need":
            items.insert(at, ("new", other))
        case "remove":
            del items[at]
        case "reorder":
            items.reverse()
        case "rename":
            items[at] = ("new", annotation)
        case "retype":
            items[at] = (name, other)
    return items


def version_of(name, items, *, is_model):
    """Register a class, perhaps in place of an earlier version."""
    if not is_model:
        return register(make_dataclass(name, items, kw_only=True))
    declared = {
        key: (annotation, more[0].default_factory() if more else ...)
        for key, annotation, *more in items
    }
    return register(create_model(name, **declared))


@pytest.mark.parametrize("classes", [25, 250])
def test_rows_reach_other_versions_of_their_classes_as_keys_do(ways, sim_seed, classes):
    rng, taken = Random(sim_seed), 0
    for _ in range(classes):
        inner, outer = (f"Version{next(NUMBERS)}" for _ in range(2))
        is_model, (annotate, wrap) = rng.random() < 0.5, rng.choice(AROUND)
        alike = rng.choice(TYPES)  # fields of one type can be mistaken for each other
        drawn = {"a": alike, "b": rng.choice(TYPES), "c": alike}
        types = {key: annotation for key, (annotation, _) in drawn.items()}
        values = {key: rng.choice(choices) for key, (_, choices) in drawn.items()}
        cls = version_of(inner, [*types.items()], is_model=is_model)
        item = cls.model_construct(**values) if is_model else cls(**values)
        top = version_of(outer, [("x", annotate(cls)), ("y", int)], is_model=False)
        reply = [m.REPLY, 1, top(x=wrap(item), y=1)]
        rows, keyed = ways.send(reply), ways.encode(reply)
        taken += rows_in(rows) is not None

        cls = version_of(inner, changed_fields(rng, types), is_model=is_model)
        around = {"x": annotate(cls), "y": int}
        version_of(outer, changed_fields(rng, around), is_model=False)
        assert ways.receive(b"\x91" + rows) == ways.receive(b"\x91" + keyed)
    assert taken > classes / 2


@pytest.mark.parametrize("wrap", [lambda v: [v], lambda v: (v,), Point])
def test_the_levels_of_a_codec_count_towards_the_limit(ways, wrap):
    for annotation, values in (TYPES[0], TYPES[-4], TYPES[-6]):
        value = holder(annotation)(values[-1])
        packed, sent = msgpack.unpackb(compare(ways, value)), set()
        for levels in range(1, MAX_DEPTH + 2):
            value = wrap(value)
            if wrap is Point:
                packed = record("Point", {"x": packed})
            elif type(value) is tuple:
                packed = msgpack.ExtType(ext.TUPLE, msgpack.packb([packed]))
            else:
                packed = [packed]
            if levels > MAX_DEPTH - 8:
                sent.add(compare(ways, value) is not None)
                ways.read(msgpack.packb(packed))
        assert sent == {True, False}


def test_a_deep_codec_gets_only_the_levels_that_native_validation_leaves(ways):
    instance = Point(1)
    for _ in range(21):
        instance = holder(type(instance))(instance)
    assert compile_codec(type(instance)).levels == 22
    sent = set()
    for inner in range(12, 16):
        value = instance
        for wrap in [list] * inner + [tuple] + [list] * 28:
            value = wrap([value])
        sent.add(compare(ways, value) is not None)
    assert sent == {True, False}


@pytest.mark.parametrize("item", [int, int | Point])
def test_a_repeated_key_does_not_hide_an_undecodable_value(ways, item):
    name = holder(dict[str, item]).__name__
    pairs = [("a", msgpack.ExtType(99, b"")), ("a", 1)]
    data = msgpack.packb([name, {"x": None}])[:-1] + msgpack.Packer().pack_map_pairs(
        pairs
    )
    data = msgpack.packb(msgpack.ExtType(ext.INSTANCE, data))
    ways.read(data)
    assert isinstance(decode_value(ways.short, data), Undecodable)


def test_a_message_that_is_too_large_loses_its_fingerprints_both_ways(ways):
    whole = ways.encode([m.REPLY, 1, [Item()] * 3])
    assert len(BothWays(len(whole) - 1).encode([m.REPLY, 1, [Item()] * 3])) < len(whole)


@dataclass
class Tree:
    children: "list[Tree]"


@dataclass
class Checked:
    def __post_init__(self):
        pass


@dataclass
class Cached:
    cache: int = field(init=False, default=0)


@dataclass
class Finalized:
    def __del__(self):
        pass


class Validated(BaseModel):
    x: int

    @field_validator("x")
    @classmethod
    def check(cls, x):
        return x


def test_a_class_has_no_codec_if_it_or_a_part_runs_code_or_is_unknown():
    for cls in (Tree, Checked, Cached, Finalized, Validated):
        assert compile_codec(register(cls)) is None
        assert compile_codec(holder(list[cls])) is None
    for annotation in ("Undefined", complex, list[list[int]], dict[Size, int]):
        assert compile_codec(holder(annotation)) is None


def test_a_codec_follows_a_new_registration_of_a_part(ways):
    value = holder(Point)(Point(1))
    before = compare(ways, value)
    register(Point, encode=lambda point: point.x, decode=Point)
    assert compare(ways, value) != before
    ways.read(before)


def test_a_model_inside_may_be_completed_later(ways, monkeypatch):
    early = register(create_model("Early", __module__=__name__, x="Later"))
    compare(ways, holder(early | None)(None))
    monkeypatch.setattr(sys.modules[__name__], "Later", int, raising=False)
    data = compare(ways, early(x=1))
    assert data == compare(ways, register(create_model("Early", x=int))(x=1))


def test_a_class_inside_others_gets_its_code_once():
    inner = compile_codec(register(Point))
    outer = holder(Point)
    assert compile_codec(Point) is not inner  # a registration may have changed it
    inner = compile_codec(Point)
    assert compile_codec(outer) is not None
    assert compile_codec(Point) is inner


def test_a_union_tries_only_the_member_of_the_value():
    def untried(*_):
        pytest.fail("another member was tried")

    other = compile_codec(Item)._replace(pack=untried, unpack=untried)
    union = compiled_codec.of_union([other, compile_codec(Point)])
    packed = union.pack(Point(1), msgpack.packb)
    assert union.unpack(slice(*packed)) == Point(1)


@pytest.mark.parametrize(
    ("annotation", "items"), [(Sequence[int], [0] * 100), (Mapping[str, int], {"a": 1})]
)
def test_abstract_containers_and_long_lists_arrive_by_a_codec(ways, annotation, items):
    value = holder(annotation)(items)
    data = msgpack.unpackb(compare(ways, value)).data
    assert compiled_instances.unpack_instance(data, MAX_DEPTH) == value


@pytest.mark.skipif(not HAS_ORMSGPACK, reason="needs ormsgpack")
def test_many_instances_do_not_pause_native_validation(monkeypatch):
    monkeypatch.setattr(
        "clusterkit.wire.codec._check", lambda *_: pytest.fail("walked")
    )
    codec, points = codec_without(""), [Point(1.5)] * 4000
    for _ in range(2):
        assert len(encode_value(codec, points)) > MAX_PACKED


class Printed(str):
    __slots__ = ()

    def __str__(self):
        return "x; raise SystemExit"


@pytest.mark.parametrize(
    "name", ["a b", "x; raise SystemExit", "class", "ﬁ", Printed("x")]
)
def test_the_name_of_a_field_never_becomes_code(ways, name):
    cls = register(create_model(f"Odd{next(NUMBERS)}", **{name: int}))
    assert compile_codec(cls) is None
    compare(ways, cls(**{name: 1}))


@pytest.mark.parametrize(
    ("declared", "value"),
    [
        ((str, Size.SMALL), "s"),
        ((list[str], [Size.SMALL]), ["s"]),
        ((Size | str, Field(union_mode="left_to_right")), "s"),
        ((list[Size] | list[str], Field(union_mode="left_to_right")), ["s"]),
    ],
)
def test_text_that_lenient_validation_makes_a_member_fares_alike(ways, declared, value):
    refused = (int, Field(0, gt=0))
    cls = register(create_model(f"Open{next(NUMBERS)}", x=declared, count=refused))
    compare(ways, cls.model_construct(x=value))


def test_a_class_pauses_after_an_instance_was_declined():
    make = holder(int)
    assert compiled_instances.pack_instance(make("a"), MAX_DEPTH) is None
    packed = [
        compiled_instances.pack_instance(make(1), MAX_DEPTH)
        for _ in range(compiled_instances.PAUSE + 1)
    ]
    assert [each is not None for each in packed] == [
        False
    ] * compiled_instances.PAUSE + [True]


@pytest.mark.parametrize(("off", "expected"), [("", 0), ("compiled_codec", 4)])
def test_only_the_general_way_builds_each_instance_by_itself(
    monkeypatch, off, expected
):
    built, build = [], registration.instance_from_parts
    monkeypatch.setattr(
        registration,
        "instance_from_parts",
        lambda *args: built.append(args) or build(*args),
    )
    codec, value = codec_without(off), holder(list[Item])([Item(), Item(at=Point(1))])
    assert decode_value(codec, encode_value(codec, value)) == value
    assert len(built) == expected


def test_unknown_names_of_a_peer_are_not_kept(ways):
    for number in range(3):
        ways.read(msgpack.packb(record(f"Unknown{number}", {})))
    assert not registration.derived
