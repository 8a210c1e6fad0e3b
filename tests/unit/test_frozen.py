"""`@frozen` classes behave like `dataclass(frozen=True, slots=True)`."""

from __future__ import annotations

import copy
import gc
import inspect
import pickle  # noqa: TID251 - stays within the test
import subprocess
import sys
import threading
import typing
from dataclasses import (
    FrozenInstanceError,
    asdict,
    astuple,
    dataclass,
    field,
    fields,
    is_dataclass,
    replace,
)
from functools import partial
from typing import Any, ClassVar, Generic, TypeVar
from unittest import mock

import pytest

from clusterkit.events import Event, LinkUp
from clusterkit.frozen import LATE, ORDER, frozen
from clusterkit.names import NodeInfo

R = TypeVar("R")


def whole(cls=None, /, **options):
    """The standard library's decorator, with the same arguments."""
    return dataclass(cls, frozen=True, slots=True, **options)


def is_made(cls):
    """Whether the methods have been generated; the check does not generate them."""
    return inspect.isfunction(vars(cls)["__init__"])


def plain(decorator):
    @decorator
    class Plain:
        """Fields of all kinds."""

        shared: ClassVar[int] = 7
        first: int
        second: str = "two"
        third: list[int] = field(default_factory=list)
        unseen: str = field(default="", repr=False, compare=False)

        def total(self) -> int:
            return self.first + self.shared

    return Plain


def named(decorator):
    @decorator(kw_only=True)
    class Named:
        """By name only, and checked."""

        first: int
        second: int = 2

        def __post_init__(self) -> None:
            if self.first < 0:
                raise ValueError("below 0")

    return Named


def ordered(decorator):
    @decorator(order=True)
    class Ordered:
        """Has an order."""

        first: int
        second: int = 2

    return Ordered


def derived(decorator):
    @decorator
    class Derived(plain(decorator)):
        """More fields, and another default."""

        fourth: int = 4
        second: str = "zwei"

    return Derived


def generic(decorator):
    @decorator
    class Of(Generic[R]):
        """Of some type."""

        first: R
        second: R | None = None

    return Of


def empty(decorator):
    @decorator
    class Empty:
        """No field at all."""

    return Empty


def with_own(decorator):
    @decorator
    class WithOwn:  # noqa: PLW1641 - `dataclass` makes it
        """Some methods of its own."""

        first: int

        def __eq__(self, other: object) -> bool:
            return isinstance(other, type(self))

        def __repr__(self) -> str:
            return "own"

    return WithOwn


SHAPES = [plain, named, ordered, derived, generic, with_own]
every_shape = pytest.mark.parametrize("shape", SHAPES, ids=lambda f: f.__name__)


def outcome(function):
    """Return the result of a call, or its error, as text."""
    try:
        return repr(function())
    except Exception as error:
        return f"{type(error).__name__}: {error}".replace(".whole.", ".frozen.")


@pytest.mark.parametrize("shape", [*SHAPES, empty], ids=lambda f: f.__name__)
def test_a_class_has_the_same_attributes_as_with_dataclass(shape):
    ours, theirs = shape(frozen), shape(whole)
    assert is_dataclass(ours)
    left_behind = {"__weakref__"}  # `dataclass` adds it in early releases of 3.11
    left_behind |= {"__annotate_func__", "__annotations_cache__"}  # by a read, in 3.14
    assert set(vars(ours)) - left_behind == set(vars(theirs)) - left_behind
    assert ours.__slots__ == theirs.__slots__
    assert ours.__match_args__ == theirs.__match_args__
    assert ours.__qualname__ == theirs.__qualname__
    assert ours.__module__ == __name__
    assert ours.__doc__ == theirs.__doc__
    assert repr(ours.__dataclass_params__) == repr(theirs.__dataclass_params__)


@every_shape
def test_fields_are_the_same_as_with_dataclass(shape):
    ours, theirs = fields(shape(frozen)), fields(shape(whole))
    assert [*map(repr, ours)] == [*map(repr, theirs)]


@every_shape
def test_type_hints_are_available_before_methods_are_generated(shape):
    ours, theirs = shape(frozen), shape(whole)
    hints = typing.get_type_hints(ours, globals())
    assert hints == typing.get_type_hints(theirs, globals())
    assert not is_made(ours)
    assert str(inspect.signature(ours)) == str(inspect.signature(theirs))


CALLS: list[dict[str, Any]] = [
    {},
    {"first": 1},
    {"first": -1},
    {"first": 1, "second": 3},
    {"first": 1, "third": 3},
    {"other": 1},
]


@every_shape
@pytest.mark.parametrize("arguments", CALLS, ids=lambda a: ",".join(a) or "none")
def test_the_first_construction_behaves_like_later_ones(shape, arguments):
    ours, theirs = shape(frozen), shape(whole)
    expected = outcome(lambda: theirs(**arguments))
    for _ in range(2):
        assert outcome(lambda: ours(**arguments)) == expected


@every_shape
def test_the_first_construction_by_position_behaves_like_dataclass(shape):
    for count in range(7):
        ours, theirs = shape(frozen), shape(whole)
        expected = outcome(partial(theirs, *range(count)))
        assert outcome(partial(ours, *range(count))) == expected, count


def test_each_instance_gets_its_own_mutable_default():
    cls = plain(frozen)
    cls(1).third.append(5)
    assert cls(1).third == []


def test_instances_of_one_class_with_equal_fields_are_equal():
    cls = ordered(frozen)
    assert cls(1) == cls(1, 2)
    assert hash(cls(1)) == hash(cls(1, 2))
    assert cls(1) != cls(2)
    assert cls(1) != ordered(frozen)(1)
    assert cls(1) != (1, 2)
    assert cls(1, 3) < cls(2, 1)
    assert cls(1) <= cls(1)


def test_a_field_with_compare_false_is_ignored():
    cls = plain(frozen)
    assert cls(1, unseen="x") == cls(1)
    assert "unseen" not in repr(cls(1))


def test_a_class_without_order_cannot_be_sorted():
    cls = plain(frozen)
    with pytest.raises(TypeError, match="not supported"):
        assert cls(1) < cls(2)


@pytest.mark.parametrize("made", [False, True])
@pytest.mark.parametrize("name", ["first", "unheard_of"])
def test_attributes_cannot_be_set_or_deleted(made, name):
    cls = plain(frozen)
    value = cls(1) if made else object.__new__(cls)
    with pytest.raises(FrozenInstanceError, match="assign"):
        setattr(value, name, 2)
    with pytest.raises(FrozenInstanceError, match="delete"):
        delattr(value, name)


def test_replace_asdict_astuple_and_match_work():
    value = plain(frozen)(1, third=[3])
    assert replace(value, first=2).first == 2
    assert asdict(value) == {"first": 1, "second": "two", "third": [3], "unseen": ""}
    assert astuple(value) == (1, "two", [3], "")
    match value:
        case object(first=1, second=second):
            assert second == "two"


def test_matching_by_position_works_as_the_first_use_of_a_class():
    cls = plain(frozen)
    value = object.__new__(cls)
    object.__setattr__(value, "first", 1)
    match value:
        case cls(first):
            assert first == 1


# For each generated name a first use of it. The instance is created without `__init__`,
# which would generate the methods.
ASKS = {
    "__init__": lambda cls, value: cls(1, 2),
    "__repr__": lambda cls, value: repr(value),
    "__eq__": lambda cls, value: value == value,
    "__hash__": lambda cls, value: hash(value),
    "__getstate__": lambda cls, value: value.__getstate__(),
    "__setstate__": lambda cls, value: value.__setstate__([1, 2]),
    "__match_args__": lambda cls, value: cls.__match_args__,
    "__dataclass_params__": lambda cls, value: cls.__dataclass_params__,
    "__dataclass_fields__": lambda cls, value: fields(cls),
    "__replace__": lambda cls, value: copy.replace(value, first=2),
    "__lt__": lambda cls, value: value < value,
    "__le__": lambda cls, value: value <= value,
    "__gt__": lambda cls, value: value > value,
    "__ge__": lambda cls, value: value >= value,
}


def by_hand(cls):
    value = object.__new__(cls)
    object.__setattr__(value, "first", 1)
    object.__setattr__(value, "second", 2)
    return value


@pytest.mark.parametrize("name", [*LATE, *ORDER])
def test_the_first_use_of_any_method_generates_all(name):
    ours, theirs = ordered(frozen), ordered(whole)
    assert not is_made(ours)
    got = outcome(lambda: ASKS[name](ours, by_hand(ours)))
    assert is_made(ours)
    assert not [n for n in vars(ours) if type(vars(ours)[n]).__name__ == "_Late"]
    assert got == outcome(lambda: ASKS[name](theirs, by_hand(theirs)))


def test_using_a_class_does_not_generate_the_methods_of_subclasses():
    base = plain(frozen)

    @frozen
    class Heir(base):
        """Another field."""

        fourth: int = 4

    assert base(1).first == 1
    assert is_made(base)
    assert not is_made(Heir)
    assert Heir(1) == Heir(1, fourth=4)
    assert isinstance(Heir(1), base)
    assert Heir(1) != base(1)
    assert [f.name for f in fields(Heir)] == [*(f.name for f in fields(base)), "fourth"]


def test_an_ordinary_subclass_can_set_its_own_attributes_only():
    base = plain(frozen)

    class Heir(base):
        """An ordinary class."""

        def __init__(self) -> None:
            super().__init__(5)
            self.note = "mine"

    heir = Heir()
    assert (heir.first, heir.note) == (5, "mine")
    heir.note = "changed"
    del heir.note
    with pytest.raises(FrozenInstanceError):
        heir.first = 6
    with pytest.raises(FrozenInstanceError):
        del heir.first


def test_a_generic_class_can_be_subscripted():
    cls = generic(frozen)
    assert cls[int](1) == cls(1)
    assert cls[int].__args__ == (int,)


def test_several_threads_can_use_a_class_for_the_first_time():
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        found = [used_by_threads(ordered(frozen)) for _ in range(10)]
    finally:
        sys.setswitchinterval(interval)
    assert found == [[(True, "ordered", hash((1, 2)))] * len(FIRST)] * 10


FIRST = ["__init__", "__eq__", "__hash__", "__setstate__", "__dataclass_fields__"]


def used_by_threads(cls):
    """Return what several threads see when each is the first to use a class."""
    found, start = [], threading.Barrier(len(FIRST))

    def use(name):
        start.wait()
        ASKS[name](cls, by_hand(cls))
        name = repr(cls(1)).partition(".")[0]
        found.append((cls(1) == cls(1, 2) < cls(2), name, hash(cls(1))))

    threads = [threading.Thread(target=use, args=(name,)) for name in FIRST]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return found


def test_interrupted_generation_is_repeated(monkeypatch):
    cls = plain(frozen)
    with monkeypatch.context() as patch:
        patch.setattr("clusterkit.frozen.dataclass", interrupt)
        with pytest.raises(KeyboardInterrupt):
            cls(1)
    assert cls(1) == cls(1)


def interrupt(**_):
    raise KeyboardInterrupt


def test_attributes_assigned_before_the_first_use_are_kept():
    cls = plain(frozen)
    with mock.patch.object(cls, "__repr__", return_value="patched"):
        del cls.__hash__
        assert repr(cls(1)) == "patched"
        assert "__hash__" not in vars(cls)
    assert "first=1" in repr(cls(1))


@pytest.mark.parametrize("copied", [copy.copy, copy.deepcopy], ids=["copy", "deepcopy"])
def test_a_value_can_be_copied(copied):
    value = plain(frozen)(1, third=[3])
    assert copied(value) == value


@pytest.mark.parametrize("protocol", range(2, pickle.HIGHEST_PROTOCOL + 1))
def test_a_value_can_be_pickled(protocol):
    value = NodeInfo("foo", "127.0.0.1", 7022)
    assert pickle.loads(pickle.dumps(value, protocol)) == value


def test_a_new_process_can_unpickle_a_value():
    data = pickle.dumps(LinkUp("bar", "127.0.0.1:7022"))
    program = (
        "import pickle, sys\n"
        "value = pickle.load(sys.stdin.buffer)\n"
        "assert hash(value) == hash(pickle.loads(pickle.dumps(value)))\n"
        "print(value)"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], input=data, capture_output=True, check=True
    )
    expected = "LinkUp(peer='bar', address='127.0.0.1:7022')"
    assert done.stdout.decode().strip() == expected


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize("base", [Event, LinkUp])
def test_a_program_can_derive_its_own_dataclasses(base, slots):
    @dataclass(frozen=True, slots=slots)
    class Mine(base):
        """Something of the program's."""

        weight: int = 3
        tags: list[str] = field(default_factory=list)

    inherited = [f.name for f in fields(base)]
    mine = Mine(*inherited, tags=["a"])
    assert mine == Mine(*inherited, 3, ["a"])
    assert [f.name for f in fields(Mine)] == [*inherited, "weight", "tags"]
    assert copy.copy(mine) == mine
    assert str(inspect.signature(Mine)).count("weight")
    with pytest.raises(AttributeError):
        mine.weight = 4


def test_a_non_frozen_subclass_is_refused_as_by_dataclass():
    with pytest.raises(TypeError, match="cannot inherit non-frozen"):

        @dataclass
        class Mine(Event):
            weight: int = 3


def test_a_frozen_class_may_derive_from_a_dataclass():
    base = plain(whole)

    @frozen
    class Heir(base):
        """Another field."""

        fourth: int = 4

    assert Heir(1).fourth == 4
    assert Heir.__slots__ == ("fourth",)


def test_a_garbage_collection_while_the_methods_are_set_does_no_harm():
    class Collecting(type):
        def __setattr__(cls, name, value):
            if name == "__repr__" and name in vars(cls):
                gc.collect()  # as the allocations of another thread may cause
            super().__setattr__(name, value)

    @frozen
    class Empty(metaclass=Collecting):
        """No slot of its own keeps the generated class alive."""

    assert Empty() == Empty()
