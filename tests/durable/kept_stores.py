"""Writes the stores that later releases must go on with, and waits for their rows."""

import sqlite3
import subprocess
from collections import deque
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
import trio

from clusterkit import DurableEntity, call
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.errors import KeyReused, Rejected
from tests.store.nodes import node_with
from tests.store.postgres import Postgres, find_programs


async def until_rows(node, count, query):
    with trio.fail_after(60):
        while len(await node.store.database().read(query)) != count:
            await trio.sleep(0.02)


@asynccontextmanager
async def killed_after(url, *entities):
    with trio.CancelScope() as scope:
        async with node_with(url, entities=entities) as node:
            yield node
            scope.cancel()


async def execute(node, statement):
    await node.store.database().transact(lambda t: t.execute(statement))


CENTURY = 100 * 365 * 86_400

LEFT = """select key from ck_task union select key from ck_reminder
union select key from ck_answer where id like 's%'"""


async def expect(node, sql, rows):
    with trio.fail_after(60):
        while sorted(await node.store.database().read(sql)) != rows:
            await trio.sleep(0.02)


KEPT = Path(__file__).parent / "format1"


class Size(Enum):
    SMALL = "s"


@dataclass
class Line:
    price: Decimal = Decimal("1.10")
    size: Size = Size.SMALL


@dataclass
class Order:
    lines: list[Line]
    text: str
    raw: bytes
    id: UUID
    placed: datetime
    times: tuple[date, time, timedelta]
    tags: set[str]
    by_number: dict[int, float]
    by_pair: dict[tuple[int, int], bool | None]
    latest: deque[int]


ORDER = Order(
    [Line()],
    'ключ "\0\ud800\ufffd0000',
    b"\0\xff",
    UUID(int=7),
    datetime(2026, 7, 1, 12, tzinfo=ZoneInfo("Europe/Berlin")),
    (date(2024, 2, 29), time(8, 30), timedelta(seconds=90.5)),
    {"b", "a"},
    {1: float("inf"), 2: 0.1},
    {(1, 2): None},
    deque([1], 3),
)


@dataclass
class Shelf:
    order: Order | None = None
    notes: list[str] = field(default_factory=list)


class Shop(DurableEntity[Shelf], kind="shop", version=2):
    @staticmethod
    def migrate(old, _):
        return old

    async def handle_reminder(self, _):
        self.delete()

    @call
    async def fill(self):
        self.state.order = ORDER
        await self.remind("expire", after=timedelta(days=36_500))
        for text in "first", "second":
            await self.node.entity(Shop, "bob").post(Shop.receive, text, times=2)
        await self.node.entity(Shop, "cy").post(Shop.note, "")

    @call
    def note(self, text, tags=frozenset()):
        if not text:
            raise Rejected("no text")
        self.state.notes.append(text)
        return len(self.state.notes), sorted(tags)

    @call
    async def receive(self, text, *, times):
        self.state.notes.append(text * times)

    @call
    def forget(self):
        self.delete()

    @call
    async def show(self):
        names = [reminder.name for reminder in await self.list_reminders()]
        return self.state.order == ORDER, self.state.notes, names


class BusyShop(Shop, kind="shop", version=2):
    @call
    async def receive(self, text, *, times):
        await trio.sleep_forever()


async def call_with_keys(node):
    ann, gone = node.entity(Shop, "ann"), node.entity(Shop, "gone")
    answer = await ann.idempotent("ключ").call(Shop.note, "a", tags={"y", "x"})
    assert answer == (1, ["x", "y"])
    with pytest.raises(Rejected, match="no text"):
        await ann.idempotent("refused").call(Shop.note, "")
    assert await gone.idempotent("before").call(Shop.note, "b") == (1, [])


async def set_aside(node):
    query = f"select key, error from ck_post where due = {SET_ASIDE}"
    return await node.store.database().read(query)


async def use_kept(url):
    async with node_with(url, entities=[Shop]) as node:
        await call_with_keys(node)
        ann, bob, gone = (node.entity(Shop, key) for key in ("ann", "bob", "gone"))
        with pytest.raises(KeyReused):
            await ann.idempotent("refused").call(Shop.note, "other")
        assert await ann.call(Shop.show) == (True, ["a"], ["expire"])
        assert await gone.call(Shop.show) == (False, [], [])
        await bob.post(Shop.note, "new")
        with trio.fail_after(60):
            while len(notes := (await bob.call(Shop.show))[1]) < 3:
                await trio.sleep(0.02)
        assert [note for note in notes if note != "new"] == [
            "firstfirst",
            "secondsecond",
        ]
        [(key, error)] = await set_aside(node)
        assert (key, "no text" in error) == ("cy", True)


async def write(url):
    with trio.CancelScope() as scope:
        async with node_with(url, entities=[BusyShop]) as node:
            await call_with_keys(node)
            await node.entity(Shop, "gone").call(Shop.forget)
            await node.entity(Shop, "ann").call(Shop.fill)
            while not await set_aside(node):
                await trio.sleep(0.02)
            forever = f"update ck_answer set expires = {2**62}"
            await node.store.database().transact(lambda t: t.execute(forever))
            scope.cancel()


def main(folder, write=write, schema="kept_durable"):
    with TemporaryDirectory() as scratch:
        trio.run(write, f"{scratch}/app.db")
        with closing(sqlite3.connect(f"{scratch}/app.db")) as connection:
            connection.execute("pragma page_size = 512")
            connection.execute("vacuum into ?", (f"{folder}/store.db",))
    with Postgres(find_programs()) as server:
        trio.run(write, f"{server.url()}&schema={schema}")
        options = ["--inserts", "--no-owner", server.url()]
        dump = subprocess.check_output(
            [server.programs / "pg_dump", *options], text=True
        )
    lines, is_in_text = [], False
    for line in dump.splitlines():
        if is_in_text or line[:1] not in {"", "-", "\\"}:
            lines.append(line)
            is_in_text ^= line.count("'") % 2 == 1
    Path(folder, "postgres.sql").write_text("\n".join(lines) + "\n", encoding="utf-8")
