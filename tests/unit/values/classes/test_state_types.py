"""What a state can hold, a message can carry; and a secret stays hidden on the way."""

import enum
import ipaddress
import json
import logging
import random
from collections import Counter, OrderedDict, deque
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PureWindowsPath
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import msgpack
import pydantic
import pytest
import trio
from pydantic import HttpUrl, PostgresDsn, Secret, SecretBytes, SecretStr
from pydantic_core import core_schema

from clusterkit import (
    DurableEntity,
    Entity,
    TaskRun,
    call,
    cast,
    feed,
    register,
    saga,
    stream,
)
from clusterkit.actors.display.values import shown
from clusterkit.errors import (
    BadArguments,
    EncodeError,
    KeyReused,
    Rejected,
    RemoteFault,
)
from clusterkit.node.commands.json_values import json_value
from clusterkit.testing import simulated
from clusterkit.values.classes.annotated_classes import Annotation
from clusterkit.values.classes.registration import register_annotation
from clusterkit.values.rows.leaves import LEAVES
from clusterkit.values.validation import Undecodable
from tests.durable.state.rows import assert_comes_back
from tests.durable.tills import STORE
from tests.unit.values.carrying import carry, decode, encode, loaded, stored

pytestmark = pytest.mark.usefixtures("own_names")

BERLIN = ZoneInfo("Europe/Berlin")
Tone = enum.Enum("Tone", "LOW HIGH")


class Spot(NamedTuple):
    x: int
    file: Path = Path()


@attrs.frozen
class Doubled:
    count: int = attrs.field(converter=lambda count: 2 * count)


@dataclass(frozen=True)
class Frozen:
    count: int


class Isbn:
    def __init__(self, digits):
        self.digits = digits

    def __eq__(self, other):
        return type(other) is Isbn and self.digits == other.digits

    __hash__ = None

    @classmethod
    def __get_pydantic_core_schema__(cls, source, handler):
        return core_schema.no_info_plain_validator_function(
            lambda given: given if type(given) is cls else cls(given),
            serialization=core_schema.plain_serializer_function_ser_schema(
                lambda isbn: isbn.digits
            ),
        )


KEY_VALUES = [
    *(None, True, 7, 1.5, "text", b"\0", Decimal("1.10"), UUID(int=1), Tone.LOW),
    *(datetime(2026, 7, 1, tzinfo=BERLIN), date(2026, 7, 1), timedelta(1, 2, 3)),
    *(time(2), time(2, 0, 0, 5, BERLIN), time(2, tzinfo=UTC), BERLIN, 1 - 2j),
    *(Fraction(1, 3), Path("/a/b c"), PureWindowsPath("C:/a")),
    *map(ipaddress.ip_address, ("192.0.2.1", "2001:db8::1")),
    *map(ipaddress.ip_network, ("192.0.2.0/24", "2001:db8::/32")),
    *map(ipaddress.ip_interface, ("192.0.2.1/24", "2001:db8::1/32")),
    *(HttpUrl("https://hooks.example/in?a=1"), pydantic.AnyUrl("s3://bucket/key")),
    PostgresDsn("postgresql://me:sesame@a:1,b:2/shop"),
    *(SecretStr("sesame"), SecretBytes(b"sesame\xff")),
]
KEYS = [(type(value), value) for value in KEY_VALUES]
ALL = [
    *KEYS,
    *(
        (type(v), v)
        for v in (bytearray(b"a"), Spot(1, Path("a")), Doubled(1), Isbn("3"))
    ),
    (Secret[date], Secret(date(2026, 7, 1))),
    (Counter[str], Counter("aab")),
    (deque[int], deque([1, 2], 2)),
    (OrderedDict[str, int], OrderedDict(b=1, a=2)),
]


def annotate(annotation):
    register_annotation(Annotation(annotation, globals(), None))


def wrapped(draw, annotation, value):
    """Return a type that contains the given one, and its value."""
    name = f"Holder{draw.getrandbits(48)}"
    key_type, key = draw.choice(KEYS[1:])
    kind = draw.randrange(11)
    if kind < 4:
        cls = [
            lambda: make_dataclass(name, [("item", annotation)]),
            lambda: pydantic.create_model(name, item=(annotation, ...), __config__=LAX),
            lambda: NamedTuple(name, [("item", annotation)]),
            lambda: attrs.make_class(name, {"item": attrs.field(type=annotation)}),
        ][kind]()
        return cls, getattr(cls, "model_construct", cls)(item=value)
    return [
        (list[annotation], [value]),
        (tuple[annotation, frozenset[key_type]], (value, frozenset([key]))),
        (dict[key_type, annotation], {key: value}),
        (dict[tuple[key_type, int], annotation], {(key, 1): value}),
        (OrderedDict[key_type, annotation], OrderedDict({key: value})),
        (tuple[annotation, Counter[key_type]], (value, Counter([key]))),
        (deque[annotation], deque([value], draw.choice([None, 3]))),
    ][kind - 4]


LAX = pydantic.ConfigDict(arbitrary_types_allowed=True)


def assert_same(back, value):
    assert back == value
    # The text has the types, orders, zones and lengths that `==` ignores.
    assert (
        repr(back) == repr(value) or "bytearray" in repr(value) or "Isbn" in repr(value)
    )


def test_the_law_covers_each_leaf_of_a_state():
    assert LEAVES.keys() <= {annotation for annotation, _ in ALL}


@pytest.mark.parametrize("seed", [0, 1, 2, 7])
def test_what_a_state_holds_arrives_and_loads(seed):
    draw = random.Random(seed)
    for annotation, value in ALL:
        for _ in range(4 if seed else 1):
            annotate(annotation)
            assert_comes_back(annotation, value)
            assert_same(carry(value), value)
            assert_same(loaded(stored(value)), value)
            assert "sesame" not in json.dumps(shown(value))
            annotation, value = wrapped(draw, annotation, value)  # noqa: PLW2901


@dataclass
class Count:
    turns: int = 0


@simulated(seeds=[0])
async def test_each_way_carries_each_type(sim, caplog):
    caplog.set_level(logging.DEBUG, "clusterkit")
    values, got = [value for _, value in ALL], []

    class Echo(DurableEntity[Count], kind="echo"):
        @call
        def echo(self, value: Tone | Spot | Doubled | Isbn | Any) -> Any:
            self.state.turns += 1
            self.news.publish(value)
            return value

        @cast
        def keep(self, value: Any) -> None:
            got.append(value)

        @call
        def fail(self, value: SecretStr, count: int = 0) -> None:
            raise Rejected(value) if count else ValueError(value)

        @feed
        def news(self) -> Any:
            return values

        @saga(public=True)
        async def later(self, run: TaskRun, value: Any) -> None:
            await run.sleep("a while", 1)
            got.append(value)

    class Plain(Entity, kind="plain"):
        @stream
        async def each(self, items: list[Any]) -> AsyncIterator[Any]:
            for item in items:
                yield item

        @cast
        def keep(self, value: Any) -> None:
            got.append(value)

    host = await sim.start("a", entities=[Echo, Plain], store=STORE)
    other = await sim.start("b")
    await other.meet(host.address)
    await sim.converged()
    for node in host, other:
        echo = node.entity(Echo, "k")
        async with echo.subscribe(Echo.news) as news:
            assert (await anext(news)).value == values
            for n, value in enumerate(values):
                for _ in "12":  # the second answer comes from the store
                    once = echo.idempotent(f"{id(node)} {n}")
                    assert_same(await once.call(Echo.echo, value=value), value)
                assert_same((await anext(news)).value, value)
        plain = node.entity(Plain, "k")
        await plain.cast(Plain.keep, values)
        async with plain.stream(Plain.each, values) as incoming:
            assert [item async for item in incoming] == values
        await echo.post(Echo.keep, values)
        await echo.post(Echo.later, values)
        await trio.sleep(5)
        assert got == [values] * 3
        got.clear()

    secret, once = SecretStr("sesame"), echo.idempotent("one")
    await once.call(Echo.echo, secret)
    for error, request in [
        (KeyReused, lambda: once.call(Echo.echo, SecretStr("other"))),
        (BadArguments, lambda: echo.call(Echo.fail, secret, 1, secret)),
        (Rejected, lambda: echo.call(Echo.fail, secret, 1)),
        (RemoteFault, lambda: echo.call(Echo.fail, secret)),
    ]:
        with pytest.raises(error) as caught:
            await request()
        assert "sesame" not in repr(caught.value) + repr(vars(caught.value))
    assert "sesame" not in caplog.text


def test_commands_and_errors_hide_secrets():
    annotate(Spot)
    value = [deque([Spot(SecretStr("sesame"))]), {SecretBytes(b"sesame"): Path("a")}]
    assert json_value(carry(value)) == [[["**********", "."]], {"**********": "a"}]
    for content in {"sesame": object()}, {("sesame", range(1)): 1}:
        with pytest.raises(EncodeError) as caught:
            encode(Secret(content))
        assert "sesame" not in str(caught.value)


@pytest.mark.parametrize(
    "parts",
    [
        ["pydantic ImportString", "this"],
        ["builtins eval", "1"],
        ["class Spot", {"x": 1}],
        ["ipaddress IPv4Address", "300.0.0.1"],
        ["pathlib PosixPath", 1],
        ["collections deque", 1],
    ],
)
def test_an_unknown_name_or_a_bad_content_is_undecodable(parts):
    data = msgpack.packb([0, 1, msgpack.ExtType(11, msgpack.packb(parts))])
    assert type(decode(data)) is Undecodable


def test_a_name_does_not_clash_with_that_of_a_dataclass():
    twin = make_dataclass("Spot", ["x"])
    annotate(twin | Spot)
    assert carry([twin(1), Spot(1)]) == [twin(1), Spot(1)]
    annotate(attrs.make_class("Spot", ["y"], class_body={"__qualname__": "Other.Spot"}))
    with pytest.raises(EncodeError, match="have the same name"):
        encode(Spot(1))


def test_an_instance_is_no_key():
    annotate(Frozen)
    with pytest.raises(
        EncodeError, match=r"key Frozen\(count=1\) is not a plain value"
    ):
        encode({Frozen(1): 1})


def test_what_an_earlier_release_sent_is_sent_as_before():
    @dataclass
    class Cached:
        file: Any = field(init=False, default=None)

    annotate(Cached)
    cached = Cached()
    cached.file = SecretStr("sesame")
    assert carry(cached).file is None
    register(Fraction, encode=float, decode=Fraction)
    assert msgpack.packb(["Fraction", 0.5]) in encode(Fraction(1, 2))
