"""Every release has to go on with the database that the first one with `using` left.

It has posts from SQL, rows of `ck_once`, keys with a second digest, classes that only
annotations name, and a state that names a class.
`python -m tests.durable.transactions.test_kept_transactions FOLDER` writes such files for a new format.
"""

import asyncio  # noqa: TID251 - ExactlyOnce runs on it
import shutil
import sys
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path
from typing import Literal
from uuid import UUID, uuid4

import pytest
import trio
from pydantic import BaseModel, Field
from trio.to_thread import run_sync

from clusterkit import DurableEntity, aio, blocking, call
from clusterkit.errors import KeyReused, Rejected
from tests.durable.kept_stores import ORDER, Order, main
from tests.durable.transactions.databases import engine_of
from tests.promises import Promise
from tests.store.nodes import node_with

KEPT = Path(__file__).parent / "format1"
SCHEMA = "kept_transactions"


@dataclass
class KeptItem:
    name: str
    kind: Literal["item"] = "item"


class KeptPayment(BaseModel):
    cents: int
    id: UUID = Field(default_factory=uuid4)


@dataclass
class Drawer:
    lines: list[str] = field(default_factory=list)
    last: KeptItem | dict[str, str] | None = None


class Till(DurableEntity[Drawer], kind="till", version=2):
    @staticmethod
    def migrate(old, _):
        return old

    @call
    def add(self, item: KeptItem, *, times: int = 1) -> None:
        self.state.lines.append(item.name * times)

    @call
    def pay(self, payment: KeptPayment) -> int:
        if payment.cents < 0:
            raise Rejected("no refunds")
        self.state.lines.append(str(payment.cents))
        self.state.last = KeptItem("coin")
        return len(self.state.lines)

    @call
    def drawer(self) -> Drawer:
        return self.state


def sell_once(url):
    """Return the results of two ids, and how many of their functions ran."""
    runs = []

    def sell(_) -> Order:
        runs.append("sell")
        return ORDER

    def count(_) -> None:
        runs.append("count")

    async def run(exactly_once):
        return [await exactly_once("ключ", sell), await exactly_once("none", count)]

    with engine_of(url) as engine:
        exactly_once = aio.ExactlyOnce(engine, keep=timedelta(days=36_000))
        return asyncio.run(run(exactly_once)), len(runs)


def post(url):
    with engine_of(url) as engine, engine.begin() as db:
        till = blocking.using(db, metadata={"user": "ann"}).entity(Till, 7)
        till.post(Till.add, KeptItem("first"))
        till.post(Till.add, KeptItem("ключ"), times=2)


async def pay_with_keys(node):
    """Each payment draws another id, so only the second digest matches."""
    till = node.entity(Till, "ann")
    assert await till.idempotent("paid").call(Till.pay, KeptPayment(cents=5)) == 1
    with pytest.raises(Rejected, match="no refunds"):
        await till.idempotent("refused").call(Till.pay, KeptPayment(cents=-5))


async def use_kept(url):
    assert await run_sync(sell_once, url) == ([ORDER, None], 0)
    async with node_with(url, entities=[Till]) as node:
        await pay_with_keys(node)
        ann = node.entity(Till, "ann")
        for key in ("paid", "refused"):
            with pytest.raises(KeyReused):
                await ann.idempotent(key).call(Till.pay, KeptPayment(cents=6))
        assert await ann.call(Till.drawer) == Drawer(["5"], KeptItem("coin"))
        assert await node.store.table("items").get(UUID(int=7)) == KeptItem("tea")
        till = node.entity(Till, "7")
        with trio.fail_after(60):
            while len(lines := (await till.call(Till.drawer)).lines) < 2:
                await trio.sleep(0.02)
        assert lines == ["first", "ключключ"]


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


async def write(url):
    async with node_with(url, entities=[Till]) as node:
        await pay_with_keys(node)
        await node.store.table("items").set(UUID(int=7), KeptItem("tea"))
        forever = f"update ck_answer set expires = {2**62}"
        await node.store.database().transact(lambda t: t.execute(forever))
    await run_sync(post, url)
    assert await run_sync(sell_once, url) == ([ORDER, None], 2)


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
