"""A local copy has the types and the shape of its value, and shares only what is no data."""

import builtins
import sys
import threading
from array import array
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from http import HTTPStatus
from types import MappingProxyType
from typing import Any, Generic, NamedTuple, TypeVar
from zoneinfo import ZoneInfo

import attrs
import pydantic
import pytest

from clusterkit import register
from clusterkit.errors import EncodeError
from clusterkit.values.classes.registration import register_annotations
from clusterkit.values.local_copy import arguments, copy_value

pytestmark = pytest.mark.usefixtures("own_names")

T = TypeVar("T")
DEEP = 5000


def travelling(cls):
    def handler(value: cls): ...

    register_annotations(handler)
    return cls


def a_dataclass(*bases, **options):
    members = {"__annotations__": {"held": Any}, "__module__": __name__}
    return travelling(dataclass(**options)(type("Box", bases, members)))


def an_attrs_class(**options):
    return travelling(attrs.make_class("Box", ["held"], **options))


def a_model(**config):
    return travelling(pydantic.create_model("Box", __config__=config, held=(Any, ...)))


class Pair(NamedTuple):
    held: Any


RECORDS = {
    "dataclass": a_dataclass,
    "frozen": lambda: a_dataclass(frozen=True),
    "slots": lambda: a_dataclass(slots=True),
    "frozen slots": lambda: a_dataclass(frozen=True, slots=True),
    "no eq": lambda: a_dataclass(eq=False),
    "unsafe hash": lambda: a_dataclass(unsafe_hash=True),
    "subclass": lambda: type("Sub", (a_dataclass(),), {}),
    "own __copy__": lambda: a_dataclass(type("Base", (), {"__copy__": lambda s: s})),
    "attrs": lambda: an_attrs_class(slots=True),
    "frozen attrs": lambda: an_attrs_class(frozen=True),
    "model": a_model,
    "frozen model": lambda: a_model(frozen=True),
    "frozen model of extras": lambda: travelling(
        pydantic.create_model("Box", __config__={"frozen": True, "extra": "allow"})
    ),
    "named tuple": lambda: Pair,
}
each_record = pytest.mark.parametrize("make", RECORDS.values(), ids=RECORDS)


@each_record
def test_a_record_is_copied_with_its_cycles_and_shared_parts(make):
    shared = [1]
    value = make()(held=[shared, shared])
    value.held.append(value)
    copy = copy_value(value)
    shared.clear()
    assert type(copy) is type(value)
    assert copy.held[0] == [1]
    assert copy.held[0] is copy.held[1]
    assert copy.held[2] is copy


@each_record
def test_a_long_chain_of_records_is_copied(make):
    cls, value = make(), (end := [1])
    for _ in range(DEEP):
        value = cls(held=value)
    copy = copy_value(value)
    for _ in range(DEEP):
        copy = copy.held
    assert (copy, copy is end) == ([1], False)


@each_record
def test_a_record_that_holds_a_lock_stays_shared(make):
    value = [make()(held={"lock": threading.Lock()})]
    assert copy_value(value) is value


@pytest.mark.parametrize("options", [{}, {"eq": False}, {"unsafe_hash": True}])
def test_a_record_of_numbers_is_copied_unless_it_is_frozen(options):
    value, constant = a_dataclass(**options)(1), travelling(Seat)(1)
    assert copy_value(value) is not value
    assert copy_value(constant) is constant


@dataclass(frozen=True)
class Seat:
    row: int


@pytest.mark.parametrize(
    "name", ["frozen", "frozen slots", "frozen attrs", "frozen model"]
)
@pytest.mark.parametrize(
    "held", [HTTPStatus.OK, date.min, Decimal(1), (1, frozenset("a"))], ids=repr
)
def test_a_constant_stays_the_same_object_at_any_depth(name, held):
    cls = RECORDS[name]()
    constant = cls(held=cls(held=held))
    value = cls(held=(constant, []))
    copy = copy_value(value)
    assert copy.held[0] is constant
    assert copy.held[1] is not value.held[1]


@pytest.mark.parametrize("wrap", [lambda v: [v], lambda v: (v,), lambda v: {0: v}])
def test_deep_containers_are_copied(wrap):
    value = end = [1]
    for _ in range(DEEP):
        value = wrap(value)
    copy = copy_value(value)
    for _ in range(DEEP):
        copy = copy[0]
    assert (copy, copy is end) == ([1], False)


class Sealed(dict):
    def __setitem__(self, *_):
        raise TypeError("read only")


class Attributes(dict):
    def __init__(self, **items):
        super().__init__(items)
        self.__dict__ = self


CONTAINERS = [
    lambda held: defaultdict(list, {0: held}),
    lambda held: OrderedDict({1: 1, 0: held}),
    lambda held: Sealed({0: held}),
    lambda held: deque([held], maxlen=3),
    lambda held: type("Own", (list,), {})([held]),
    lambda held: type("Own", (tuple,), {})([held]),
    lambda held: [held, *range(20)],
    lambda held: dict(enumerate([held, *range(20)])),
    lambda held: {0: held, (1, 2): date.min, "zone": ZoneInfo("UTC")},
]


@pytest.mark.parametrize("wrap", CONTAINERS)
@pytest.mark.parametrize("held", [[1], {1}, bytearray(b"a"), Counter("a")], ids=repr)
def test_a_container_keeps_its_type_and_settings(wrap, held):
    copy = copy_value(value := wrap(held))
    assert (type(copy), repr(copy)) == (type(value), repr(value))
    assert copy[0] is not held


def test_a_dict_that_is_its_own_attributes_stays_that():
    copy = copy_value(value := Attributes(held=[1]))
    assert copy.held is copy["held"] is not value.held


def test_keys_and_the_items_of_sets_are_the_same_copies_as_elsewhere():
    node = a_dataclass(eq=False)(1)
    key = Pair(node)
    own, keyed, items, frozen = copy_value([node, {key: 1}, {node}, frozenset([key])])
    assert own is not node
    assert (keyed, items, frozen) == ({Pair(own): 1}, {own}, {Pair(own)})


def test_what_is_no_field_is_copied_too():
    @travelling
    class Order(pydantic.BaseModel, extra="allow"):
        note: str = ""
        _seen: list = []

    @travelling
    @dataclass
    class Basket(Generic[T]):
        late: list = field(init=False, default_factory=list)

        def __post_init__(self):
            self.index = {}

    order, basket = Order(more=[]), Basket[int]()
    own_order, own_basket = copy_value([order, basket])
    for part in order._seen, order.more, basket.late:
        part.append(1)
    order.note, basket.index[1] = "set", 1
    assert (own_order._seen, own_order.more) == ([], [])
    assert own_order.model_fields_set == {"more"}
    assert (own_basket.late, own_basket.index) == ([], {})


def test_a_root_model_and_an_exception_are_copied():
    root = travelling(type("Rows", (pydantic.RootModel[list[int]],), {}))([1])
    error = register(a_dataclass(Exception))(held=[1])
    own_root, own_error = copy_value([root, error])
    root.root.clear()
    error.held.clear()
    assert (own_root.root, own_error.held) == ([1], [1])


class Bag:
    def __init__(self, items):
        self.items = items


def test_a_plain_class_is_shared_until_it_is_registered():
    bag = Bag([1])
    assert copy_value(bag) is bag
    register(Bag, encode=lambda bag: bag.items, decode=Bag)
    copy = copy_value(bag)
    bag.items.clear()
    assert copy.items == [1]


def test_a_copy_that_fails_raises_instead_of_sharing():
    register(Bag, encode=lambda _: 1 / 0, decode=Bag)
    with pytest.raises(
        EncodeError, match=r"a list cannot be copied.*ZeroDivisionError"
    ):
        copy_value([Bag([])])


@pytest.mark.parametrize("held", [object(), len, Bag([]).__init__, Bag, lambda: 0])
def test_an_object_with_an_identity_keeps_its_whole_value_shared(held):
    for value in [[], held], {held: []}, {held}:
        assert copy_value(value) is value


def test_proxies_and_classes_that_cannot_travel_stay_inside_a_copy():
    unnamed = dataclass(type("Unnamed", (), {"__annotations__": {"held": list}}))([])
    value = [MappingProxyType({}), unnamed]
    copy = copy_value(value)
    assert copy is not value
    assert [*map(id, copy)] == [*map(id, value)]


def test_a_view_does_not_follow_its_buffer():
    copy = copy_value(memoryview(buffer := bytearray(b"a")))
    buffer[0] = 0
    assert copy == b"a"


@pytest.mark.parametrize(
    "buffer",
    [
        memoryview(bytearray(b"a")),
        array("i", [1]),
        type("Samples", (array,), {})("u" if sys.version_info < (3, 13) else "w", "a"),
    ],
)
def test_a_buffer_is_copied_once(buffer):
    copy, again = copy_value([buffer, buffer])
    assert copy is again is not buffer
    assert (type(copy), copy) == (type(buffer), buffer)


class Viewed(dict):
    @property
    def __dict__(self):
        return {**self}


class Settable(Viewed):
    @Viewed.__dict__["__dict__"].setter
    def __dict__(self, items):
        self.update(items)


@pytest.mark.parametrize("held", [Viewed(a=[1]), sys.version_info, sys.flags], ids=type)
def test_a_container_that_cannot_be_rebuilt_stays_inside_a_copy(held):
    copy = copy_value(value := [held])
    assert copy is not value
    assert copy[0] is held


def test_dicts_that_make_their_attributes_anew_are_not_mixed_up():
    copy = copy_value(value := [Settable({n: [n]}) for n in range(9)])
    assert copy == value
    assert copy[0][0] is not value[0][0]


def test_frozen_records_in_a_cycle_are_constants_only_if_none_holds_a_list():
    cls = RECORDS["frozen"]()
    for end, is_constant in (1, True), ([1], False):
        inner = cls(None)
        object.__setattr__(inner, "held", outer := cls((inner, end)))
        copies = copy_value([outer, inner])
        assert [copies[0] is outer, copies[1] is inner] == [is_constant] * 2
        assert copies[1].held is copies[0]


@pytest.mark.parametrize("shared", [(1, 2), frozenset({1, 2}), (Decimal(1),)], ids=repr)
def test_a_constant_container_is_noted_so_that_it_is_searched_once(shared):
    assert copy_value([shared], parts := {})[0] is parts[id(shared)] is shared


@pytest.mark.skipif(sys.version_info < (3, 15), reason="it needs frozendict")
def test_a_frozendict_is_copied_as_a_tuple_is():
    frozendict, held = builtins.frozendict, [1]
    constant = frozendict(a=(1, frozendict(b=Decimal(1))))
    record = RECORDS["frozen"]()(constant)
    own = type("Own", (frozendict,), {})(held=held)
    held.append(
        value := frozendict(held=held, own=own, record=record, constant=constant)
    )
    copy = copy_value(value)
    assert copy["held"] is copy["own"]["held"] is not held
    assert (type(copy), type(copy["own"])) == (frozendict, type(own))
    assert copy["held"][1] is copy
    assert copy["record"] is record
    assert copy["constant"] is constant
    several = [frozendict(a=[n]) for n in range(9)]
    assert copy_value(several) == several
    for _ in range(DEEP):
        value = frozendict(held=(value,))
    assert copy_value(value) is not value


def test_arguments_share_parts_with_each_other_and_a_lock_affects_only_its_own():
    held, guarded = [[1]], [inner := [[2]], threading.Lock()]
    args, kwargs = arguments((held, guarded, inner), {"again": held})
    assert args[0] is kwargs["again"] is not held
    assert args[1] is guarded
    assert args[2] == inner
    assert args[2][0] is not inner[0]
