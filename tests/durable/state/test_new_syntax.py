"""States that are written in the syntax of Python 3.12 and 3.14."""

import sys
from datetime import date
from types import ModuleType

import pytest

from tests.durable.state.rows import assert_comes_back

SINCE_3_12 = """
from dataclasses import dataclass
from datetime import date
from typing import TypedDict

type Tree[T] = T | list[Tree[T]]
type Key = str

@dataclass
class Box[T]:
    tree: Tree[T]
    next: "Box[T] | None" = None

class Page[T](TypedDict):
    boxes: dict[Key, Box[T]]

class State(Page[date]):
    pass

def value(day):
    return State(boxes={"a": Box([[day]], Box(day))})
"""

SINCE_3_14 = """
from dataclasses import dataclass
from datetime import date
from typing import NamedTuple, NotRequired, TypedDict

def local():
    @dataclass(slots=True)
    class State:
        page: Page
        next: State | None

    class Page(TypedDict):
        day: Day
        note: NotRequired[str]

    return State

State = local()

class Day(NamedTuple):
    at: date

def value(day):
    return State({"day": Day(day)}, State({"day": Day(day), "note": ""}, None))
"""


@pytest.mark.parametrize(
    ("since", "source"),
    [
        ((3, 12), SINCE_3_12),
        ((3, 12), f"from __future__ import annotations\n{SINCE_3_12}"),
        ((3, 14), SINCE_3_14),
    ],
    ids=["generics", "postponed generics", "deferred"],
)
def test_a_state_loads_equal(since, source, monkeypatch):
    if sys.version_info < since:
        pytest.skip(f"the syntax needs Python {since}")
    module = ModuleType("new_syntax")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    exec(source, vars(module))
    assert_comes_back(module.State, module.value(date.min))
