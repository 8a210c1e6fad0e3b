"""Tests of whether a value fits a type, and of where it does not.

`annotations` decides which test an annotation gets. No test changes the value.
"""

from __future__ import annotations

import builtins
import re
from inspect import formatannotation
from types import NoneType
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NewType, get_args

if TYPE_CHECKING:
    from enum import Enum

_LISTS: Final = (list, tuple, set, frozenset)

MAX_KNOWN: Final = 256
"""Types that one test remembers."""

MAX_TEXT: Final = 80
"""Characters of an annotation or a value in an error."""


class Misfit(NamedTuple):
    """A value that does not fit.

    Attributes:
        path: Where it is inside the argument, such as `[2]`; "" for the argument.
        expected: The annotation.
        given: What the value is instead.
    """

    path: str
    expected: str
    given: str

    def inside(self, step: str) -> Misfit:
        """Return the same misfit, seen from the container."""
        return self._replace(path=step + self.path)


class OfType:
    """Takes instances of some classes.

    Args:
        expected: The annotation, for errors.
        classes: The classes.
    """

    def __init__(self, expected: str, classes: tuple[type, ...]) -> None:
        self.expected = expected
        self.classes = classes
        self.known: set[type] = set()

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        if type(value) in self.known:
            return None
        if not isinstance(value, self.classes):
            if isinstance(_scalar(value), self.classes):
                return None
            return Misfit("", self.expected, _name_of(value, self.expected))
        if len(self.known) < MAX_KNOWN and issubclass(type(value), self.classes):
            self.known.add(type(value))
        return None


class OfEnum:
    """Takes members of an enumeration, their names and their values."""

    def __init__(self, expected: str, members: type[Enum]) -> None:
        self.expected = expected
        self._members = members

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        if isinstance(value, str) and value in self._members.__members__:
            return None
        try:
            self._members(value)
        except ValueError:
            return Misfit("", self.expected, shortened(repr(value)))
        return None


class ItemsCheck:
    """Takes containers whose items fit."""

    def __init__(self, container: OfType, item: Test) -> None:
        self.expected = container.expected
        self._container = container
        self._item = item

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        if not isinstance(value, _LISTS):  # an iterator would be used up
            return self._container.misfit(value)
        item = self._item
        if isinstance(item, OfType) and item.known.issuperset(map(type, value)):
            return None
        for index, each in enumerate(value):
            found = item.misfit(each)
            if found is not None:
                return found.inside(f"[{index}]")
        return None


class Fields:
    """Takes tuples of a certain length whose items fit one by one."""

    def __init__(self, container: OfType, items: list[Test | None]) -> None:
        self.expected = container.expected
        self._container = container
        self._items = items

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        if not isinstance(value, (list, tuple)):  # a set has no order
            return self._container.misfit(value)
        if len(value) != len(self._items):
            given = f"{type(value).__name__} of {len(value)}"
            return Misfit("", self._container.expected, given)
        for index, (test, each) in enumerate(zip(self._items, value, strict=True)):
            found = test and test.misfit(each)
            if found:
                return found.inside(f"[{index}]")
        return None


class Pairs:
    """Takes mappings whose keys and values fit."""

    def __init__(self, container: OfType, key: Test | None, item: Test | None) -> None:
        self.expected = container.expected
        self._container = container
        self._keys = key and ItemsCheck(container, key)
        self._item = item

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        if not isinstance(value, dict):
            return self._container.misfit(value)
        found = self._keys and self._keys.misfit(list(value))
        if found:
            return found._replace(path=" has a key that")
        for key, each in value.items() if self._item else ():
            found = self._item and self._item.misfit(each)
            if found:
                return found.inside(f"[{shortened(repr(key))}]")
        return None


class AnyOf:
    """Takes what fits one of several tests."""

    def __init__(self, expected: str, tests: list[Test]) -> None:
        self.expected = expected
        self._tests = tests

    def misfit(self, value: object) -> Misfit | None:
        """Return what is wrong with a value; None if it fits."""
        inner = None
        for test in self._tests:
            found = test.misfit(value)
            if found is None:
                return None
            inner = found if found.path else inner
        return inner or Misfit("", self.expected, _name_of(value, self.expected))


Test = OfType | OfEnum | ItemsCheck | Fields | Pairs | AnyOf


def annotation_text(annotation: Any) -> str:
    """Return an annotation as an error shows it."""
    if isinstance(annotation, type | NewType) and not get_args(annotation):
        return "None" if annotation is NoneType else annotation.__name__
    return formatannotation(annotation)


def _name_of(value: object, expected: str) -> str:
    kind = type(value)
    name = annotation_text(kind)
    is_taken = hasattr(builtins, name) or name in re.findall(r"\w+", expected)
    is_known = kind.__module__ == "builtins" or not is_taken
    return name if is_known else f"{kind.__module__}.{name}"  # numpy has a `bool`


def _scalar(value: Any) -> object:
    """Return the plain value that a scalar of numpy stands for, or the value itself."""
    is_scalar = hasattr(type(value), "item") and not hasattr(type(value), "__len__")
    return value.item() if is_scalar else value


def shortened(text: str) -> str:
    """Return a text, cut after `MAX_TEXT` characters."""
    return text if len(text) <= MAX_TEXT else f"{text[:MAX_TEXT]}…"
