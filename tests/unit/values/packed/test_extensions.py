"""Tests of extension types and registered dataclasses."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from uuid import UUID
from zoneinfo import ZoneInfo

import msgpack
import pytest

from clusterkit.errors import ConfigError, EncodeError
from clusterkit.names import NodeInfo
from clusterkit.values.classes.register import register
from clusterkit.values.packed import extensions as ext
from clusterkit.wire import messages as m
from tests.unit.values.carrying import carry, decode, encode

pytestmark = pytest.mark.usefixtures("own_names")

ZONE = dt.timezone(dt.timedelta(hours=-3, minutes=-30), "somewhere")


def code_of(value):
    """Return the extension code under which `value` is sent."""
    return msgpack.unpackb(encode(value))[m.VALUE].code


VALUES = {
    ext.TUPLE: [(), (1, "a", None), ((1,), [(2,)]), (1,) * 100],
    ext.SET: [set(), {1, 2}, {None}, {(1, 2), frozenset({3})}],
    ext.FROZENSET: [frozenset(), frozenset({b"x"})],
    ext.DATETIME: [
        dt.datetime(2024, 2, 29, 12, 30, 15, 123456),  # noqa: DTZ001
        dt.datetime(2024, 2, 29, 12, 30, tzinfo=dt.UTC),
        dt.datetime(2024, 2, 29, 12, 30, tzinfo=ZONE),
        dt.datetime.min,  # noqa: DTZ901
        dt.datetime.max,  # noqa: DTZ901
    ],
    ext.DATE: [dt.date(2024, 2, 29), dt.date.min, dt.date.max],
    ext.TIMEDELTA: [
        dt.timedelta(),
        dt.timedelta(days=-1, microseconds=1),
        dt.timedelta.min,
        dt.timedelta.max,
    ],
    ext.UUID_: [UUID(int=0), UUID("12345678-1234-5678-1234-567812345678")],
    ext.DECIMAL: [Decimal("1.50"), Decimal("-0"), Decimal("1E+9999"), Decimal("Inf")],
    ext.NODE: [NodeInfo("foo", "127.0.0.1", 7022), NodeInfo("a", "::1", 65_535)],
}


@pytest.mark.parametrize(
    ("code", "value"),
    [(code, value) for code, values in VALUES.items() for value in values],
    ids=repr,
)
def test_a_value_arrives_as_it_left(code, value):
    arrived = carry(value)
    assert (type(arrived), arrived, str(arrived)) == (type(value), value, str(value))
    assert code_of(value) == code


def test_every_type_in_the_tables_is_tested_here():
    assert (
        VALUES.keys()
        == ext.DECODERS.keys()
        == {code for code, _ in ext.ENCODERS.values()}
    )


def test_codes_match_the_protocol_page():
    codes = {kind.__name__: code for kind, (code, _) in ext.ENCODERS.items()}
    assert codes == {
        "tuple": 1,
        "set": 2,
        "frozenset": 3,
        "datetime": 4,
        "date": 5,
        "timedelta": 6,
        "UUID": 7,
        "Decimal": 8,
        "NodeInfo": 9,
    }
    assert (ext.REF, ext.INSTANCE) == (10, 11)


def test_an_aware_datetime_keeps_its_offset():
    moment = dt.datetime(2024, 1, 1, tzinfo=ZONE)
    assert carry(moment).utcoffset() == moment.utcoffset()


def test_a_datetime_is_sent_as_local_time_and_offset_without_fold():
    moment = dt.datetime(2024, 10, 27, 2, 30, fold=1, tzinfo=ZONE)
    assert carry(moment) == moment
    assert carry(moment).fold == 0


BERLIN = ZoneInfo("Europe/Berlin")


@pytest.mark.parametrize("fold", [0, 1])
@pytest.mark.parametrize(
    "moment",
    [
        dt.datetime(2026, 7, 1, 12, tzinfo=BERLIN),
        dt.datetime(2026, 1, 1, 12, 0, 0, 5, tzinfo=BERLIN),
        dt.datetime(2026, 10, 25, 2, 30, tzinfo=BERLIN),  # happens twice
        dt.datetime(2026, 3, 29, 2, 30, tzinfo=BERLIN),  # never happens
        dt.datetime(1850, 1, 1, tzinfo=BERLIN),  # its offset has seconds
        dt.datetime(2026, 1, 1, tzinfo=ZoneInfo("UTC")),
        dt.datetime(2026, 1, 1, tzinfo=ZoneInfo("America/Argentina/ComodRivadavia")),
    ],
    ids=str,
)
def test_a_datetime_keeps_its_time_zone(moment, fold):
    moment = moment.replace(fold=fold)
    arrived = carry(moment)
    assert arrived.tzinfo is moment.tzinfo
    assert (arrived, arrived.utcoffset()) == (moment, moment.utcoffset())


def test_a_release_that_knows_no_time_zones_reads_the_time_and_its_offset():
    moment = dt.datetime(2026, 7, 1, 12, 0, 0, 5, tzinfo=BERLIN)
    text = msgpack.unpackb(msgpack.unpackb(encode(moment))[m.VALUE].data)
    assert dt.datetime.fromisoformat(text).isoformat() == moment.isoformat()


def moment_of(text):
    data = msgpack.packb(msgpack.ExtType(ext.DATETIME, msgpack.packb(text)))
    return decode(b"\x93\x03\x01" + data)


@pytest.mark.parametrize(
    "digits",
    [
        "".join(f"{ord(c) - 32}" for c in "Nowhere/Land"),
        "".join(f"{ord(c) - 32}" for c in "Asia/Tokyo"),  # another offset
        "".join(f"{ord(c) - 32}" for c in "Europe"),  # a folder
        "".join(f"{ord(c) - 32}" for c in "../../etc/passwd"),
        *("789", "789012345678", "0", "99" * 500),
    ],
)
def test_a_time_zone_that_cannot_be_used_leaves_the_offset(digits):
    arrived = moment_of(f"2026-07-01T12:00:00.123456{digits}+02:00")
    assert arrived.isoformat() == "2026-07-01T12:00:00.123456+02:00"
    assert type(arrived.tzinfo) is dt.timezone


def test_a_signalling_nan_can_be_sent():
    assert carry(Decimal("sNaN")).is_snan()


def test_extension_values_can_be_nested():
    value = {"k": [(dt.date(2024, 1, 1), {frozenset({(1, Decimal(2))})})]}
    assert carry(value) == value


@pytest.mark.parametrize(
    "node",
    [
        NodeInfo("bad name", "127.0.0.1", 7022),
        NodeInfo("foo", "", 7022),
        NodeInfo("foo", "127.0.0.1", 0),
        NodeInfo("foo", "127.0.0.1", "7022"),
    ],
    ids=str,
)
def test_a_node_with_an_invalid_name_or_address_is_not_sent(node):
    with pytest.raises(EncodeError, match="cannot send the result: "):
        encode(node)


def test_an_object_inside_a_set_is_refused():
    with pytest.raises(
        EncodeError, match=r"the result\{…\}: object is not a type that can be sent"
    ):
        encode({object()})


# Dataclasses.


@dataclass(frozen=True)
class Order:
    item: str
    count: int = 1


@dataclass(frozen=True, slots=True)
class Slotted:
    lines: tuple[Order, ...]


@dataclass
class Sum:
    numbers: list[int]
    total: int = field(init=False)

    def __post_init__(self):
        self.total = sum(self.numbers)


def test_a_registered_dataclass_can_be_sent():
    register(Order)
    assert carry([Order("tea", 2)]) == [Order("tea", 2)]


def test_dataclasses_can_be_nested():
    register(Order)
    register(Slotted)
    value = Slotted((Order("tea"), Order("milk", 3)))
    assert carry(value) == value


def test_a_computed_field_is_computed_again_by_the_receiver():
    register(Sum)
    assert carry(Sum([1, 2])) == Sum([1, 2])


def test_a_computed_field_may_hold_any_value():
    register(Sum)
    value = Sum([1, 2])
    value.total = object()
    assert carry(value) == Sum([1, 2])


def test_register_is_a_decorator_with_or_without_a_name():
    assert register(Order) is Order
    assert register(name="order/2")(Order) is Order


def test_a_class_is_sent_under_its_registered_name():
    register(name="order/2")(Order)
    ((name, _),) = [msgpack.unpackb(msgpack.unpackb(encode(Order("tea")))[2].data)]
    assert name == "order/2"


def test_a_subclass_must_be_registered_itself():
    register(Order)

    @dataclass(frozen=True)
    class Express(Order):
        pass

    with pytest.raises(EncodeError, match="Express is not a type that can be sent"):
        encode(Express("tea"))


def version(*fields):
    """Return a version of the class that is called Stock on the wire."""
    return make_dataclass("Stock", fields, frozen=True)


def carry_between(old, new, value):
    """Send a value from a node that knows `old` to one that knows `new`."""
    register(old)
    data = encode(value)
    register(new)
    return decode(data)


def test_a_field_added_later_takes_its_default():
    old = version(("item", str))
    new = version(("item", str), ("place", str, field(default="shelf")))
    assert carry_between(old, new, old("tea")) == new("tea", "shelf")


def test_a_field_that_the_receiver_does_not_know_is_dropped():
    new = version(("item", str), ("place", str))
    old = version(("item", str))
    assert carry_between(new, old, new("tea", "shelf")) == old("tea")


def test_fields_are_sent_by_name_not_by_position():
    old = version(("item", str), ("count", int))
    new = version(("count", int), ("item", str))
    assert carry_between(old, new, old("tea", 2)) == new(2, "tea")


def test_a_field_added_without_a_default_is_undecodable():
    old = version(("item", str))
    new = version(("item", str), ("place", str))
    bad = carry_between(old, new, old("tea"))
    assert "missing 1 required positional argument: 'place'" in bad.reason


def test_a_reloaded_class_replaces_the_old_one():
    old, new = version(("item", str)), version(("item", str))
    register(old)
    register(new)
    assert type(carry(old("tea"))) is new


def test_a_name_belongs_to_one_class():
    register(Order)
    with pytest.raises(
        ConfigError,
        match=r"'Order' is registered for .*\.Order; register .*\.Sum under",
    ):
        register(name="Order")(Sum)


@pytest.mark.parametrize("what", [int, Order("tea"), "Order", len], ids=repr)
def test_only_dataclasses_can_be_registered(what):
    with pytest.raises(ConfigError, match="is not a dataclass"):
        register(what)
