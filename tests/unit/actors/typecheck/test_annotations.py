"""Which values fit an annotation: by kind, and rather too many than too few."""

from __future__ import annotations

import collections
import typing
from collections import OrderedDict, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum, Flag, IntEnum
from fractions import Fraction
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    NewType,
    Optional,
    Protocol,
    TypedDict,
    TypeVar,
)

import pytest

from clusterkit import GenServer
from clusterkit.actors.typecheck.annotations import compile_test, with_default


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


class Level(IntEnum):
    LOW = 1


class Rights(Flag):
    READ = 1
    WRITE = 2


class Movie(TypedDict):
    title: str


class Sized(Protocol):
    def size(self): ...


class Point(NamedTuple):
    x: int
    y: int


@dataclass
class Order:
    item: str


class Gift(Order): ...


class Text(str):
    __slots__ = ()


class Box(typing.Generic[typing.TypeVar("T")]): ...


UserId = NewType("UserId", int)
Bound = TypeVar("Bound", bound=int)
Json = typing.Union[dict[str, "Json"], list["Json"], str, int, None]  # noqa: UP007


class Bool:
    """A truth value as numpy has it: no subclass of bool, and no `Number`."""

    def __init__(self, value):
        self._value = value

    def item(self):
        return self._value


class Explodes(type):
    def __instancecheck__(cls, value):
        raise RuntimeError("no")


class Odd(metaclass=Explodes): ...


def id_of(value):
    """Return the text of a parameter, unless it differs from process to process."""
    text = str(value)
    is_stable = not isinstance(value, list | set) and " at 0x" not in text
    return text if is_stable else None


FITS = [
    (int, [1, True, 1.5, Decimal(1), Fraction(1, 2), Level.LOW]),
    ("int", [1, 1.0]),
    (float, [1, 1.5]),
    (bool, [True, 0, Bool(True)]),
    (Decimal, [1, 1.5]),
    (str, ["a", Text("a")]),
    (Text, ["a"]),
    (bytes, [b"", bytearray(), memoryview(b"")]),
    (list, [[], (), set(), frozenset()]),
    ("list[int]", [[1], (1, 2.0), {True}, []]),
    (set[str], [["a"], {"a"}]),
    (tuple[int, ...], [(1, 2), [1]]),
    (tuple[int], [(1,), (1, 2, 3)]),
    (tuple[int, str], [(1, "a"), [1, "a"], {1, "a"}]),
    (dict, [{}, OrderedDict()]),
    ("dict[str, int]", [{"a": 1}, defaultdict(int, a=1)]),
    (Mapping[str, int], [{"a": 1}]),
    (Sequence[int], [[1], (1,), {1}]),
    (Iterable[int], [[1], iter([1]), range(3)]),
    (Iterator[int], [iter(["not looked at"])]),
    (typing.List[int], [[1]]),  # noqa: UP006
    (collections.deque, [collections.deque()]),
    (None, [None]),
    ("int | None", [1, None]),
    (Optional[list[int]], [None, [1]]),  # noqa: UP045
    (Literal["a", "b"], ["a", "other"]),
    (Literal["a", 1], ["b", 2]),
    (Colour, [Colour.RED, "RED", "red"]),
    (Level, [Level.LOW, 1, "LOW"]),
    (Rights, [Rights.READ, 3, "READ"]),
    (Movie, [{"title": "x"}, {}]),
    (Point, [Point(1, 2), (1, 2), [1, 2]]),
    (Order, [Order("a"), Gift("a")]),
    (date, [date(2000, 1, 1), datetime(2000, 1, 1, tzinfo=UTC)]),
    (UserId, [1]),
    (Bound, [1]),
    (Annotated[int, "positive"], [1]),
    ("Json", [{"a": [1, None]}, "x"]),
    (Box[int], [Box()]),
]

TAKES_ANY = [
    Any,
    object,
    any,  # a common slip for `Any`
    "any",
    "Missing",
    "list[Missing]",
    "the number of items",
    "not a type!",
    5,
    Sized,
    typing.SupportsInt,
    typing.Self,
    TypeVar("T"),
    "int | Missing",
    typing.Union[int, Any],  # noqa: UP007
]

MISFITS = [
    (int, "5", "int, not str"),
    ("int", None, "int, not None"),
    ("int | None", "5", "int | None, not str"),
    (str, 5, "str, not int"),
    (str, b"a", "str, not bytes"),
    (bytes, "a", "bytes, not str"),
    (list, "abc", "list, not str"),
    (list, {}, "list, not dict"),
    (dict, [], "dict, not list"),
    ("dict[str, int]", [("a", 1)], "dict[str, int], not list"),
    (bool, "true", "bool, not str"),
    (str, Bool(True), "str, not Bool"),
    (bool, type("bool", (), {})(), f"bool, not {__name__}.bool"),
    (Movie, "x", "Movie, not str"),
    (Literal["a"], 1, "Literal['a'], not int"),
    (Colour, "green", "Colour, not 'green'"),
    (Level, 7, "Level, not 7"),
    (Order, {"item": "a"}, "Order, not dict"),
    (Order, None, "Order, not None"),
    (datetime, "2000-01-01", "datetime, not str"),
    (datetime, date(2000, 1, 1), "datetime, not date"),
    (UserId, "1", "UserId, not str"),
    (Bound, "1", "~Bound, not str"),
    (tuple[int, str], (1,), "tuple[int, str], not tuple of 1"),
    (Json, b"x", None),
]

INSIDE = [
    ("list[int]", [1, "2"], "[1] is int, not str"),
    (list[int] | None, ["2"], "[0] is int, not str"),
    ("dict[str, int]", {"a": "b"}, "['a'] is int, not str"),
    ("dict[int, str]", {"1": "b"}, " has a key that is int, not str"),
    (tuple[int, str], (1, 2), "[1] is str, not int"),
    ("list[dict[str, int]]", [{"a": 1}, {"b": None}], "[1]['b'] is int, not None"),
]


def misfit(annotation, value):
    test = compile_test(annotation, globals())
    return None if test is None else test.misfit(value)


@pytest.mark.parametrize(("annotation", "values"), FITS, ids=id_of)
def test_what_fits(annotation, values):
    for _ in range(2):  # the second time from memory
        assert compile_test(annotation, globals()) is not None
        assert [misfit(annotation, value) for value in values] == [None] * len(values)


@pytest.mark.parametrize("annotation", TAKES_ANY, ids=id_of)
def test_what_cannot_be_understood_takes_any_value(annotation):
    assert compile_test(annotation, globals()) is None


@pytest.mark.parametrize(("annotation", "value", "text"), MISFITS, ids=id_of)
def test_what_does_not_fit(annotation, value, text):
    found = misfit(annotation, value)
    assert found is not None
    assert found.path == ""
    assert text in (None, f"{found.expected}, not {found.given}")


@pytest.mark.parametrize(("annotation", "value", "text"), INSIDE, ids=id_of)
def test_the_item_that_does_not_fit_is_named(annotation, value, text):
    found = misfit(annotation, value)
    assert f"{found.path} is {found.expected}, not {found.given}" == text


def test_the_kind_of_a_default_fits_too():
    test = with_default(compile_test(int, {}), None)
    assert test.misfit(None) is None
    assert test.misfit(1) is None
    assert test.misfit("1").expected == "int"
    assert with_default(compile_test("list[int]", {}), "all").misfit("none") is None
    assert with_default(compile_test(int, {}), object()).misfit("1") is not None


def test_texts_are_bounded():
    expected = compile_test(Literal["x" * 10_000], {}).misfit(1).expected
    assert len(expected) < 100
    assert len(misfit(Colour, "x" * 10_000).given) < 100


def test_a_class_of_actors_fits_itself():
    assert misfit(GenServer, GenServer()) is None


def test_unpacked_items_have_no_certain_number():
    assert misfit("tuple[int, *tuple[str, ...]]", (1, "a", "b")) is None
