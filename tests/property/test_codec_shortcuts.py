"""With and without its shortcuts, the codec gives the same bytes, values and errors."""

from __future__ import annotations

import array
import datetime as dt
import enum
import gc
import subprocess
import sys
from collections import Counter, OrderedDict, namedtuple
from dataclasses import dataclass, field
from decimal import Decimal
from operator import methodcaller
from random import Random
from uuid import UUID

import msgpack
import pytest
from hypothesis import given

from clusterkit.values.classes.register import register
from clusterkit.values.packed import native_validation
from clusterkit.wire import messages as m
from tests.property.both_ways import BothWays, codec_without
from tests.property.fuzz.mutator import EDGES, TEARS
from tests.property.wire_values import ANYTHING, Pair

pytestmark = pytest.mark.usefixtures("own_names")
with_ormsgpack = pytest.mark.skipif(
    not native_validation.HAS_ORMSGPACK, reason="needs ormsgpack"
)


class Size(enum.IntEnum):
    LARGE = 3


class Tone(enum.StrEnum):
    DARK = "dark"


class Mood(enum.Enum):
    CALM = 1


class Text(str):
    __slots__ = ()


class Number(float):
    pass


@dataclass
class Unknown:
    number: int = 1


@dataclass
class Cached:
    """Its cache travels as an `OptionalValue`, which is not checked."""

    cache: object = field(init=False, default=None)


@dataclass
class Box:
    """It is sent as its content."""

    content: object


@pytest.fixture
def ways(own_names):
    register(Pair)
    register(Mood)
    register(Cached)
    register(Box, encode=lambda box: box.content, decode=Box)
    return BothWays()


def cached(value):
    instance = Cached()
    instance.cache = value
    return instance


GOOD = (
    *(None, True, 0.0, -0.0, 1e308, float("inf"), float("nan"), *EDGES),
    *("", "a", "ü" * 16, "語" * 90, "\x91" * 700, "x" * 3000, b"", b"\x91" * 70),
    *(bytearray(b"x"), memoryview(b"xy"), memoryview(array.array("i", [1]))),
    *([], {}, (), frozenset(), Size.LARGE, Tone.DARK, Mood.CALM, Decimal("1.10")),
    *(UUID(int=1), dt.date(2026, 1, 2), dt.datetime(2026, 1, 2, tzinfo=dt.UTC)),
    *({1: 0}, {b"k": 0}, dt.timedelta(1), msgpack.ExtType(99, b"x")),
)
BAD = (
    *(2**64, -(2**63) - 1, "\ud800", Text("a"), Number(1), Unknown(), dt.time(1), int),
    *({key: 0} for key in (1.5, True, None, (1,), Text("a"), Tone.DARK, "\ud800")),
    *(Counter("a"), OrderedDict(a=[1]), namedtuple("Point", "x")(1), 1j),  # noqa: PYI024
)
PLAIN = (lambda v: [v], lambda v: {"k": v}, lambda v: [*range(16), v])
WRAPS = (*PLAIN, lambda v: (v,), lambda v: {7: v}, Pair, Box)
HASHABLE = (lambda v: (v,), lambda v: frozenset([v]), Pair)


def any_value(rng, levels=4):
    if levels == 0 or rng.random() < 0.3:
        return rng.choice(BAD if rng.random() < 0.04 else GOOD)
    items = [any_value(rng, levels - 1) for _ in range(rng.choice((1, 1, 2, 3)))]
    if rng.random() < 0.05:
        items += [{"n": [n]} for n in range(40)]  # more headers than levels
    if rng.random() < 0.3:
        return {f"k{n}": item for n, item in enumerate(items)}
    return rng.choice((list, list, tuple, Pair, Box, cached))(items)


def near_the_limit(rng):
    wraps = rng.choice((PLAIN, PLAIN, WRAPS, HASHABLE, [rng.choice(WRAPS)]))
    value = rng.choice((0, (), dt.date.min, Mood.CALM))
    outer = rng.choice((0, 0, 20, 40, 60))
    for _ in range(rng.randint(61, 67) - outer):
        value = rng.choice(wraps)(value)
    for _ in range(outer):
        value = rng.choice(PLAIN)(value)
    return value


def compare(ways, value, rng):
    """Send, store and damage a value; return whether it can be sent."""
    record = rng.choice(
        (
            [m.REPLY, 1, value],
            [m.CAST, "actor", "event", [1, value], None],
            [m.CALL, "actor", "event", [], {"value": value}, 1, 0],
            [m.CHUNK, 0, 0, 0, value],
        )
    )
    data = ways.encode(record)
    ways.agree(lambda codec: codec.encode_arguments((value,)))
    for whole, read in ((data, ways.receive), (ways.store(value), ways.read)):
        if whole is not None:
            torn = bytearray(b"\x91" * (read == ways.receive) + whole)
            read(bytes(torn))
            rng.choice(TEARS)(rng, torn)
            read(bytes(torn))
    return data is not None


@pytest.mark.parametrize(("make", "count"), [(any_value, 300), (near_the_limit, 60)])
def test_random_values_fare_alike(ways, sim_seed, make, count):
    rng = Random(sim_seed)
    sent = Counter(compare(ways, make(rng), rng) for _ in range(count))
    assert min(sent[True], sent[False]) > count / 20


@given(value=ANYTHING)
def test_any_value_fares_alike(value):
    register(Pair)
    compare(BothWays(), value, Random(0))


def test_each_odd_value_fares_alike_in_each_place(ways):
    for value in (*GOOD, *BAD):
        for wrap in (*WRAPS, cached):
            ways.encode([m.REPLY, 1, [wrap(value)]])


@pytest.mark.parametrize(
    "header", [b"\x91", b"\x81\xa0", b"\xdc\0\1", b"\xdf\0\0\0\1\0"]
)
@pytest.mark.parametrize("padding", [0, 3000])
def test_a_deep_value_of_a_peer_fares_alike(ways, header, padding):
    for levels in range(60, 67):
        in_tuple = msgpack.packb(msgpack.ExtType(1, b"\x91\x91\x91\x90"))
        for last in (b"\0", b"\x90", b"\x80", in_tuple):
            value = b"\x92" + msgpack.packb("x" * padding) + header * levels + last
            ways.read(value)
            ways.receive(b"\x91\x93" + bytes([m.REPLY, 1]) + value)


@pytest.mark.parametrize("wrap", [*HASHABLE, Box, lambda v: ([[v]],)])
@pytest.mark.parametrize("outer", [0, 25])
def test_levels_add_up_across_extension_values(ways, wrap, outer):
    for wraps in (1, 5):
        sent = set()
        for inner in range(45 - outer, 66 - outer):
            value = 0
            for each in [HASHABLE[0]] * inner + [wrap] * wraps + [PLAIN[0]] * outer:
                value = each(value)
            sent.add(ways.agree(methodcaller("encode_arguments", (value,))) is None)
        assert sent == {True, False}


def test_circles_fare_alike(ways):
    items, box, instance = [], Box(None), Cached()
    items += [items, items]
    box.content, instance.cache = [box, box], [instance]
    sent = [ways.encode([m.REPLY, 1, value]) for value in (items, box, instance)]
    assert [data is not None for data in sent] == [False, False, True]


@with_ormsgpack
@pytest.mark.parametrize("rows", [1, 1000])
def test_a_usual_value_needs_no_walk(ways, rows):
    taken = []
    register(Box, encode=lambda box: taken.append(box) or box.content, decode=Box)
    value = {"rows": [{"tags": ["a"], "day": dt.date.min} for _ in range(rows)]}
    assert ways.short.encode([m.REPLY, 1, Box(value)])
    assert len(taken) == 1  # the walk would take it apart, too
    body = b"\x91" + ways.short.encode([m.REPLY, 1, value])
    ways.short.decode(body)
    assert ways.short.is_shallow(body)


@with_ormsgpack
def test_the_own_types_of_ormsgpack_are_refused(ways):
    for name, args in (("Ext", (1, b"a")), ("Fragment", (b"\x01",))):
        if hasattr(native_validation.ormsgpack, name):
            items = [getattr(native_validation.ormsgpack, name)(*args)]
            assert ways.encode([m.REPLY, 1, {"a": items}]) is None
            items.clear()
    gc.collect()  # the traceback of a refusal refers to the class
    assert native_validation.check_and_pack([1], 2) == (b"\x91\x01", 2)


@with_ormsgpack
def test_values_are_walked_for_a_while_after_a_long_one(ways):
    taken, counts = [], []
    register(Box, encode=lambda box: taken.append(box) or box.content, decode=Box)
    for content in (bytes(100_000), *[0] * 20):
        taken.clear()
        ways.short.encode([m.REPLY, 1, Box(content)])
        counts.append(len(taken))
    assert (counts[1], counts[-1]) == (2, 1)


def test_an_interrupt_in_the_code_of_a_class_is_not_lost(ways):
    def interrupt_once(box):
        if box.content:
            raise box.content.pop()

    register(Box, encode=interrupt_once, decode=Box)
    with pytest.raises(KeyboardInterrupt):
        ways.short.encode([m.REPLY, 1, [Box([KeyboardInterrupt])]])


def test_a_list_may_shrink_while_it_is_packed():
    items = [Box(0), *([str(n)] for n in range(10_000))]
    register(Box, encode=lambda _: items.clear(), decode=Box)
    assert codec_without("").encode([m.REPLY, 1, items])


WITHOUT_NATIVE_CODE = """
import os, sys
os.environ["MSGPACK_PUREPYTHON"] = "1"
sys.modules["ormsgpack"] = None
from clusterkit.wire.codec import Codec
codec = Codec(2**20)
print(codec.encode([3, 1, [[1]]]).hex())
body = b"\\x91" * 70 + b"\\0"
codec.decode(body)
print(codec.is_shallow(body))
"""


def test_without_native_code_the_walks_remain():
    said = subprocess.check_output([sys.executable, "-c", WITHOUT_NATIVE_CODE])
    assert said.split() == [b"930301919101", b"False"]


PACKS_MEANWHILE = """
import os
os.environ["MSGPACK_PUREPYTHON"] = "1"
from clusterkit.values.packed.headers import pack
class Interrupted(list):
    def __getitem__(self, index):
        print(pack("other").hex())  # as another thread may
        return super().__getitem__(index)
print(pack(Interrupted([1])).hex())
"""


def test_without_native_code_threads_share_no_packer():
    said = subprocess.check_output([sys.executable, "-c", PACKS_MEANWHILE])
    assert said.split() == [b"a56f74686572", b"9101"]
