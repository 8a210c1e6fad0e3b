"""`entity check` finds no change in a class that this release and the previous one describe."""

import json

from clusterkit.cli.entity.differences import differences
from tests.durable.hosts import ROOT, Hosts
from tests.operation.cli.releases_python import python
from tests.unit.annotations.forms import FORMS, source_of

HIDDEN = """
from __future__ import annotations
from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, NotRequired, TypedDict, TypeVar
from typing_extensions import TypeAliasType
from clusterkit import DurableEntity, call, register

if TYPE_CHECKING:
    from collections.abc import Sequence
    from uuid import UUID

@dataclass
class Payment:
    amount: int = 0

T = TypeVar("T", bound=Payment)
Batch = TypeAliasType("Batch", list[T], type_params=(T,))
Tree = TypeAliasType("Tree", "list[Payment | Tree]")

class Envelope(TypedDict, Generic[T]):
    body: T
    id: NotRequired[UUID]

class Encoded(Generic[T]):
    body: T

register(Encoded, encode=vars, decode=lambda _: Encoded())

class Account(DurableEntity[Batch[Payment]], kind="account"):
    class Note(TypedDict):
        text: str

    @call
    def book(self, payments: Batch[Payment], tree: Tree, one: T) -> Envelope[Payment]: ...

    @call
    def other(self, payments: Sequence[Payment], note: Note, encoded: Encoded) -> UUID: ...
"""

DESCRIBE = """
import importlib, json, sys
from clusterkit.inspection.signatures import signatures_of
found = [signatures_of(importlib.import_module(name).Account) for name in sys.argv[1:]]
print(json.dumps(found))
"""


async def test_both_releases_describe_each_form_alike(tmp_path, previous_release):
    sources = [source_of(f, is_text=t) for f in FORMS.values() for t in (False, True)]
    names = [f"form_{number}" for number in range(len(sources) + 1)]
    for name, source in zip(names, [*sources, HIDDEN], strict=True):
        (tmp_path / f"{name}.py").write_text(source)
    theirs, ours = [
        json.loads((await python(one, tmp_path, "-c", DESCRIBE, *names)).stdout)
        for one in (previous_release, ROOT)
    ]
    for old, new in zip(theirs, ours, strict=True):
        assert differences(old, new) == differences(new, old) == []
        ignored = {"known": None}
        assert old["deep"] | ignored == new["deep"] | ignored


async def test_a_live_host_of_the_other_release(tmp_path, previous_release):
    (tmp_path / "bank.py").write_text(HIDDEN)
    for host, tool in (previous_release, ROOT), (ROOT, previous_release):
        name = "new" if host == ROOT else "old"
        with Hosts(tmp_path, str(tmp_path / f"{name}.db")) as hosts:
            await hosts.start(name, "account=bank:Account", package=host)
            port = hosts.addresses[name].rpartition(":")[2]
            words = "-p", port, "entity", "check", "account", "bank:Account", "--strict"
            done = await python(tool, tmp_path, "-m", "clusterkit", *words)
            assert done.returncode == 0
            assert b"changes" not in done.stdout
