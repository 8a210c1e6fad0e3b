"""`entity check` compares the handlers of the next release with those of the running one."""

import sys
import textwrap
import types

import msgpack
import pytest

from clusterkit import DurableEntity, call
from clusterkit.cli.entity import check as command
from clusterkit.cli.entity.differences import differences
from clusterkit.errors import BadArguments
from clusterkit.inspection import export_pages
from clusterkit.inspection.signatures import signatures_of
from clusterkit.wire.values import registration
from clusterkit.wire.values.annotated_classes import AnnotatedClasses

SOURCE = """
from __future__ import annotations
from collections.abc import *
from dataclasses import dataclass
from enum import *
from typing import *
from pydantic import BaseModel
from clusterkit import *
T = TypeVar("T")
{classes}
class Account(DurableEntity[{state}], kind="account", version={version}):
{handlers}
"""
BOTH_WAYS = "f(self, a: A) -> A"


@pytest.fixture
def describe(own_names, monkeypatch):
    """Return the signatures of a release. Parts of its text are separated by semicolons."""

    def signatures(text):
        monkeypatch.setattr(registration, "_annotated", AnnotatedClasses())
        monkeypatch.setattr(registration, "_registered", {})
        parts = {"classes": "", "handlers": "", "state": "int", "version": 1}
        for part in text.split("; "):
            if part.startswith("version "):
                parts |= {"state": "A | None", "version": part.split()[1]}
            elif "(self" in part:
                mark, _, head = (
                    part.partition(" ") if part[0] == "@" else ("@call", 0, part)
                )
                parts["handlers"] += textwrap.indent(
                    f"{mark}\ndef {head}: ...\n", "    "
                )
            elif part.startswith("register"):
                parts["classes"] += f"{part}\n"
            else:
                head, _, body = part.partition(": ")
                mark = "" if "(" in head else "@dataclass\n"
                members = body.replace(", ", "\n    ")
                parts["classes"] += f"{mark}class {head}:\n    {members}\n"
        monkeypatch.setitem(sys.modules, "bank", module := types.ModuleType("bank"))
        exec(SOURCE.format(**parts), vars(module))
        return msgpack.unpackb(msgpack.packb(signatures_of(module.Account)))

    return signatures


SAME = [
    ("f(self, a: list[int]) -> int | None", "f(self, a: Sequence[int]) -> Optional[int]"),
    ("f(self, a)", "f(self, a: int) -> int"),
    ("f(self, *a: int)", "f(self, *b: Annotated[int, 1])"),
    ("f(self, a: Unknown)", "f(self, a: int)"),
    (f"A: x: int; {BOTH_WAYS}", f"A: x: int, y: A | None = None; {BOTH_WAYS}"),
    (f"A: x: int = 0; {BOTH_WAYS}", f"A(BaseModel): x: int; {BOTH_WAYS}"),
    ("A(TypedDict): x: int; f(self) -> A", "B(TypedDict): x: int, y: NotRequired[int]; f(self) -> B"),
    ("A(StrEnum): X = 'x'; f(self, a: A)", "f(self, a: Literal['x'])"),
    ("A: x: int; version 1; f(self) -> int", "A: y: int; version 2; f(self) -> int"),
    (
        "A: x: int; register(A, name='B'); f(self) -> A",
        "B: x: int; register(B, name='A'); f(self) -> B",
    ),
]  # fmt: skip
HOSTS_FIRST = [
    ("f(self)", "f(self); g(self)"),
    ("f(self)", "f(self); @feed g(self) -> int"),
    ("f(self, a: int)", "f(self, a: int, b: int = 0)"),
    ("f(self, a: int)", "f(self, a: int = 0)"),
    ("f(self, *, a: int)", "f(self, a: int)"),
    ("f(self, a: int)", "f(self, a: int | None)"),
    ("f(self) -> None", "f(self) -> int"),
    ("f(self) -> list[int | str]", "f(self) -> list[int]"),
    ("A(Enum): X = 1; f(self, a: A)", "A(Enum): X = 1, Y = 2; f(self, a: A)"),
    ("A: x: int; version 1; f(self, a: A)", "A: y: str; version 2; f(self, a: A)"),
    ("A: x: int; version 2; f(self) -> A", "A: x: int; version 1; f(self) -> A"),
]
UNSAFE = [
    ("f(self)", "g(self)", "the class has @call g in place of @call f"),
    ("f(self)", "@cast f(self)", "has @cast f in place of @call f"),
    ("f(self, euros: int)", "f(self, cents: int)", "@call f has cents in place of euros"),
    ("f(self, a, b)", "f(self, b, a)", "@call f(a) has position 2 in place of position 1"),
    ("f(self)", "f(self, a)", "gains a, without a default"),
    ("f(self) -> int", "f(self) -> str", "the result of @call f has str in place of int"),
    ("f(self) -> tuple[int, int]", "f(self) -> tuple[int]", "tuple of 1 in place of"),
    ("A: x: int; f(self) -> A", "B: x: int; f(self) -> B", "has B in place of A"),
    ("A: x: int; f(self) -> A", "A: x: int, y: int; f(self) -> A", "gains y, without"),
    (
        "A: x: int = 0; B: all: dict[str,A]; @feed f(self) -> B",
        "A: y: int = 0; B: all: dict[str,A]; @feed f(self) -> B",
        "the result of @feed f.all[…] has y in place of x",
    ),
    (
        "A: x: int = 0; B(NamedTuple, Generic[T]): all: list[T]; f(self) -> B[A]",
        "A: y: int = 0; B(NamedTuple, Generic[T]): all: list[T]; f(self) -> B[A]",
        "has y in place of x",
    ),
    (
        "A(TypedDict): x: int; B(TypedDict): z: int; f(self) -> A | B | None",
        "A(TypedDict): y: int; B(TypedDict): z: int; f(self) -> B | A | None",
        "has y in place of x",
    ),
    ("A(Enum): X = 1; f(self, a: A)", "A(Enum): Y = 1; f(self, a: A)", "Y in place of X"),
    ("A(TypedDict): x: int; version 1; f(self) -> A", "A(TypedDict): y: int; version 2; f(self) -> A", "has y in place of x"),
    (f"A: x: int; version 1; {BOTH_WAYS}", f"A: x: int; version 2; {BOTH_WAYS}", "travels both ways"),
]  # fmt: skip


@pytest.mark.parametrize(("old", "new"), SAME)
def test_a_change_that_needs_no_order(describe, old, new):
    assert differences(describe(old), describe(new)) == []


@pytest.mark.parametrize(("old", "new"), HOSTS_FIRST)
def test_a_change_and_its_rollback_have_opposite_orders(describe, old, new):
    old, new = describe(old), describe(new)
    assert [each.first for each in differences(old, new)] == ["hosts"]
    assert [each.first for each in differences(new, old)] == ["web processes"]


@pytest.mark.parametrize(("old", "new", "text"), UNSAFE)
def test_a_change_that_no_order_survives(describe, old, new, text):
    old, new = describe(old), describe(new)
    found = differences(old, new)
    assert text in "{} {}".format(*found[0])
    assert not any(each.first for each in [*found, *differences(new, old)])


class Running(DurableEntity[int], kind="till"):
    @call
    def pay(self, euros: int) -> None:
        self.state += euros


class Renamed(Running):
    @call
    def pay(self, cents: int) -> None:
        self.state += cents // 100


class Added(Running):
    @call
    def pay_cents(self, cents: int) -> None:
        self.state += cents // 100


def as_on_0_5_0(_):
    raise BadArguments("there are no pages of 'signatures'")


@pytest.mark.long
async def test_the_command(start_node, cli, sqlite_url, monkeypatch):
    async def check(cls, *options):
        monkeypatch.setattr(command, "_checked", set())
        return await cli(
            "-p", foo.port, "entity", "check", "till", f"{__name__}:{cls}", *options
        )

    async with start_node("foo", entities=[Running], store=sqlite_url) as foo:
        same, added, renamed = [await check(c) for c in ("Running", "Added", "Renamed")]
        stopped = await check("Renamed", "--stored-only")
        monkeypatch.setattr(export_pages, "signatures_of", as_on_0_5_0)
        unknown = await check("Renamed")

    assert (same.status, same.err, stopped.status, stopped.err) == (0, "", 0, "")
    assert (added.status, unknown.status, renamed.status) == (0, 0, 1)
    assert "the class gains @call pay_cents; deploy the hosts first" in added.err
    assert "did not check the handlers" in unknown.err
    change = {"place": "@call pay", "text": "has cents in place of euros", "first": ""}
    assert renamed.json["data"]["changes"] == [change]
    assert "has cents in place of euros; no order is safe" in renamed.err
    assert "first deploy: keep all" in renamed.err
    assert "second deploy: remove" in renamed.err
