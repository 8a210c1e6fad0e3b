"""The code of "A list that grows" does what that page says.

`tests/fronts/web/test_chat.py` runs the parts that are from the chat.
"""

import runpy
import sqlite3
import sys
from types import SimpleNamespace

import pytest

from clusterkit import DurableEntity, Log, call
from clusterkit.errors import NewerState
from clusterkit.testing import simulated
from tests.store.nodes import node_with

from .checkouts import ROOT
from .pages import blocks
from .releases import opened, release

PAGE = "how-to/a-list-that-grows.md"


@pytest.fixture
def statement(monkeypatch):
    example = SimpleNamespace(**runpy.run_path(ROOT / "docs/examples/statement.py"))
    monkeypatch.setitem(sys.modules, "statement", example)
    return example


async def numbers(ref, log, **arguments):
    return [entry.number for entry in await ref.read(log, **arguments)]


@simulated
async def test_pages_and_trim(sim, statement):
    cls = statement.Account
    ann = await sim.entity(cls)
    for number in range(1, 7):
        assert await ann.call(cls.book, 1, f"note {number}") == number
    assert await ann.call(cls.last_notes) == ["note 4", "note 5", "note 6"]
    assert await numbers(ann, cls.movements, limit=2) == [5, 6]
    assert await numbers(ann, cls.movements, before=4, limit=2) == [2, 3]
    assert await numbers(ann, cls.movements, after=2, limit=2) == [3, 4]

    await ann.call(cls.forget, 5)
    assert await ann.call(cls.book, 1, "note 7") == 7
    assert await numbers(ann, cls.movements) == [5, 6, 7]


@simulated
async def test_an_old_entry_migrates_and_an_old_caller_refuses_a_new_one(
    sim,
    statement,
    load,
):
    old, page = statement.Account, load(PAGE, "def migrate_movement")

    class Account(page.Account):
        @call
        def book(self):
            self.movements.append(page.Movement(2, "rent"))

    await release(sim, old, ("ann", "book", {"cents": 1, "note": "tea"}))
    node = await sim.start("new", entities=[Account], store="db")
    ann = node.entity(Account, "ann")
    await ann.call(Account.book)
    entries = await ann.read(Account.movements)
    assert [entry.value.purpose for entry in entries] == ["tea", "rent"]

    caller = await sim.start("caller", seeds=[node.address])
    with pytest.raises(NewerState):
        await caller.entity(old, "ann").read(old.movements)


@simulated
async def test_a_list_moves_into_a_log_once(sim, load):
    page = load(PAGE, "class Ticket")

    class Old(DurableEntity[page.Notes], kind="ticket"):
        pass

    await release(sim, opened(Old), ("7", "put", {"lines": ["one", "two"]}))
    cls = opened(page.Ticket)
    for name in "first", "second":
        ticket = (await sim.start(name, entities=[cls], store="db")).entity(cls, "7")
        assert await ticket.call(cls.put) == {"lines": []}
        assert [e.value for e in await ticket.read(cls.history)] == ["one", "two"]
        await sim.crash(name)


async def test_the_report_in_sql(store_url, statement):
    if "://" not in store_url and sqlite3.sqlite_version_info < (3, 38):
        pytest.skip("this SQLite lacks ->>")
    [report] = [b.text for b in blocks(ROOT / "docs" / PAGE) if b.language == "sql"]

    class Account(DurableEntity[int], kind="account"):
        movements = Log(statement.Movement)

        @call
        def book(self, cents):
            self.movements.append(statement.Movement(cents, "cash"))

    async with node_with(store_url, entities=[Account]) as node:
        for key, cents in ("ann", 9), ("ann", -2), ("ann", -3), ("bob", 4):
            await node.entity(Account, key).call(Account.book, cents)
        rows = await node.store.database().read(report)
    assert [*map(tuple, rows)] == [("ann", -5)]
