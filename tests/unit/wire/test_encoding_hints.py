"""The advice in an `EncodeError` gives the value that was meant."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

import pytest

from clusterkit.wire.encoding_hints import remedy


class Shouted(str):
    """A text whose `str()` is another one."""

    __slots__ = ()

    def __str__(self):
        return self.upper()


class Int64:
    """A number as numpy has them: no subclass of int, but equal to one."""

    def __init__(self, number):
        self._number = number

    def item(self):
        return self._number

    def __eq__(self, other):
        return self._number == other

    __hash__ = None


class Nanoseconds(Int64):
    """A time whose `item()` is a plain number, but not an equal one."""

    def __eq__(self, other):
        return isinstance(other, Nanoseconds)

    __hash__ = None


@dataclass
class Unlisted:
    item: str


class Colour(Enum):
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


WITH_FUNCTIONS = "register() it on both nodes, with encode= and decode="


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        (Point(1, 2), f"imported at run time, or {WITH_FUNCTIONS}"),
        (defaultdict(int, a=1), "send dict(value)"),
        (type("Nan", (float,), {})("nan"), "send float(value)"),
        (Int64(5), "send value.item()"),
        (Unlisted("tea"), "register() it on both nodes"),
        (Colour.RED, "register() it on both nodes"),
        (Shouted("tea"), WITH_FUNCTIONS),
        (Nanoseconds(5), WITH_FUNCTIONS),
        (object(), WITH_FUNCTIONS),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_advice_fits_the_value(value, advice):
    assert remedy(value).endswith(advice)
