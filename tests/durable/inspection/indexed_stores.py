"""Orders in a real store, before and after they get indexes."""

import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from clusterkit import DurableEntity, call
from clusterkit.actors.durable import indexes_of
from clusterkit.durable import indexes
from clusterkit.store.search import index_build
from clusterkit.store.search.indexes import StoredIndex
from tests.store.nodes import node_with


@dataclass
class Sale:
    user: str | None = None
    cents: int = 0
    is_paid: bool = False
    placed: datetime = datetime(2026, 7, 1, tzinfo=UTC)


class Unindexed(DurableEntity[Sale], kind="order"):
    @call
    def place(self, user: str | None, cents: int) -> None:
        self.state.user, self.state.cents = user, cents


class Order(Unindexed, index=[("user", "cents"), ("is_paid", "placed")]):
    pass


STORED = [StoredIndex("order", index) for index in indexes_of(Order)]
ORDERS = {"a": ("änn", 5), "b": (None, 7), "c": ("änn", -5)}


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(index_build, "PAUSE", 0.02)
    monkeypatch.setattr(index_build, "LONGEST_PAUSE", 0.1)
    monkeypatch.setattr(indexes, "LOOK_AGAIN", 0.02)
    monkeypatch.setattr(indexes, "PATIENCE", 60.0)


async def place(node):
    for key, order in ORDERS.items():
        await node.entity(Order, key).call(Order.place, *order)


async def fill(url):
    async with node_with(url, entities=[Unindexed]) as node:
        await place(node)


async def found(node, n=0, value="änn"):
    index = STORED[n].index
    reader = node._optional.entities.durables.indexes
    page = await reader.page("order", index, [index.fields[0].code(value)], limit=9)
    return [row.key for row in page.rows]


async def assert_found(node):
    assert await found(node) == ["c", "a"]
    assert await found(node, 1, value=False) == ["a", "b", "c"]


def run(postgres, program, *arguments, database="postgres", **options):
    command = [postgres.programs / program, *arguments, postgres.url(database)]
    return subprocess.run(command, check=True, capture_output=True, **options).stdout


def psql(postgres, text, *arguments, **options):
    stop = "--set", "ON_ERROR_STOP=1"
    run(postgres, "psql", *stop, *arguments, input=text, **options)
