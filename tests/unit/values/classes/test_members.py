"""Which plain values become members, for annotations that are not drawn elsewhere."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, IntFlag, StrEnum
from typing import Generic, Literal, TypedDict, TypeVar, Union

import pytest

from clusterkit.values.classes.members import (
    for_method,
    of_arguments,
    of_fields,
    prints_otherwise,
)

T = TypeVar("T")
Plan = StrEnum("Plan", "PRO")
Bits = IntFlag("Bits", "A B")
Loud = Enum("Loud", {"PRO": "pro"}, type=str)


class Tree(TypedDict):
    plan: Plan
    children: "list[Tree]"


class Upgrade(TypedDict):
    plan: Plan


class Note(TypedDict):
    plan: str


class Bare(TypedDict):
    children: "list[Bare]"


@dataclass(frozen=True)
class Link(Generic[T]):
    value: T
    next: "Link[T] | None" = None


@dataclass(frozen=True)
class PlanLink(Link[Plan]): ...


def restorer(annotation, **options):
    def function(_: annotation): ...

    restore = of_arguments(function, 0, **options)
    return restore and (lambda value: restore([value], {})[0][0])


@pytest.mark.parametrize(
    ("annotation", "sent", "due"),
    [
        (Plan, "of a later release", "of a later release"),
        (Bits, 4, 4),
        (Bits, True, True),
        (Plan | str, "pro", "pro"),
        (Plan | Loud, "pro", "pro"),
        (list[Plan] | Sequence[Plan], ["pro"], [Plan.PRO]),
        (Bare | Upgrade, {"plan": "pro"}, {"plan": Plan.PRO}),
        (Upgrade | Note, {"plan": "pro"}, {"plan": "pro"}),
        (
            Upgrade | Tree,
            {"plan": "pro", "children": []},
            {"plan": Plan.PRO, "children": []},
        ),
        (tuple[str, *tuple[Plan, ...]], ("pro",) * 3, ("pro", Plan.PRO, Plan.PRO)),
        (tuple[*tuple[Plan, ...], str], ("pro",) * 3, (Plan.PRO, Plan.PRO, "pro")),
        (
            tuple[Plan, *tuple[str, Plan]],
            ("pro",) * 3,
            (Plan.PRO, "pro", Plan.PRO),
        ),
        (tuple[Plan, *tuple[str, ...], Plan], ("pro",), ("pro",)),
        (tuple[Plan, Plan], ("pro",), ("pro",)),
        (Link[Plan], "pro", "pro"),
        (Link[Plan], Link("pro", Link("pro")), Link(Plan.PRO, Link(Plan.PRO))),
        (
            Tree,
            {"children": [{"children": [{"plan": "pro"}]}]},
            {"children": [{"children": [{"plan": Plan.PRO}]}]},
        ),
    ],
)
def test_only_certain_values_become_members_and_the_original_stays(
    annotation, sent, due
):
    before = repr(sent)
    assert repr(restorer(annotation)(sent)) == repr(due)
    assert repr(sent) == before


Block = None  # a test sets it


def blocks(kinds, *, has_tag):
    """Return a union of `TypedDict`s, each of which contains it. The tag is the last key."""
    options = [
        TypedDict(f"Block{n}", {"in": "list[Block]", "plan": Plan, "tag": tag})
        for n, tag in enumerate(Literal[n] if has_tag else int for n in range(kinds))
    ]
    return Union[*options]


def calls_in(function, *args):
    calls, earlier = [], sys.getprofile()
    sys.setprofile(lambda _, event, __: event == "call" and calls.append(None))
    try:
        return function(*args), len(calls)
    finally:
        sys.setprofile(earlier)


@pytest.mark.parametrize("has_tag", [True, False])
def test_the_work_in_a_recursive_union_grows_with_the_depth(has_tag, monkeypatch):
    monkeypatch.setitem(globals(), "Block", block := blocks(8, has_tag=has_tag))

    def nested(plan, depth):
        inside = [nested(plan, depth - 1)] if depth else []
        return {"in": inside, "plan": plan, "tag": 7}

    restore, work = restorer(block), {}
    for depth in 3, 30:
        restored, work[depth] = calls_in(restore, nested("pro", depth))
        assert repr(restored) == repr(nested(Plan.PRO, depth))
    assert work[30] < 12 * work[3]


def test_a_method_knows_the_type_arguments_of_a_subclass():
    class Keeper(Generic[T]):
        def load(self, value: list[T]): ...

    class Plans(Keeper[Plan]): ...

    assert for_method(Plans.load, ["pro"], Plans)[0] is Plan.PRO
    assert for_method(Keeper.load, ["pro"], Keeper)[0] is not Plan.PRO


def test_a_class_knows_the_type_arguments_of_its_base():
    assert of_fields(PlanLink)({"value": "pro"})["value"] is Plan.PRO


@pytest.mark.parametrize("annotation", [str, Bare, Link[int], "Unknown", type[Plan]])
def test_an_annotation_without_members_costs_nothing(annotation):
    assert restorer(annotation) is None


@pytest.mark.parametrize("annotation", [Loud, list[Loud], Literal[Loud.PRO]])
def test_keeps_texts_leaves_out_an_enum_that_prints_otherwise(annotation):
    assert (prints_otherwise(Loud), prints_otherwise(Plan)) == (True, False)
    assert restorer(annotation) is not None
    assert restorer(annotation, keeps_texts=True) is None
