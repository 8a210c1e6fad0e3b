"""Intents and holds in real stores: kept files, a user with few rights, an operator's SQL.

`python -m tests.durable.transactions.test_intents_in_stores FOLDER` writes files for a new format.
"""

import asyncio  # noqa: TID251 - ExactlyOnce runs on it
import re
import shutil
import sys
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from trio.to_thread import run_sync

from clusterkit import DurableEntity, aio, call, task
from clusterkit.entities.failures import HELD_REMINDER
from clusterkit.sagas import repairs
from clusterkit.store.dialect import Dialect
from clusterkit.store.erasure import Erasure
from clusterkit.store.setup.preparation import script
from tests.durable.kept_stores import main
from tests.promises import Promise
from tests.store.nodes import node_with

from .databases import engine_of, eventually

KEPT = Path(__file__).parent / "intents_format1"
SCHEMA = "kept_intents"
HOW_TO = Path(__file__).parents[3] / "docs/how-to"


class Refund(DurableEntity[list[int | None]], kind="refund"):
    """Its key says where it uses `ExactlyOnce`."""

    def __init__(self, app):
        super().__init__()
        self.app = app

    @call
    async def begin(self) -> None:
        if self.key in {"step", "hook"}:
            await self.work.start()
        else:
            await self.remind("pay", after=0.01)

    async def pay(self) -> int | None:
        result = await run_sync(asyncio.run, self.app.once(self.message_id, self.sql))
        self.app.ids.append(self.message_id)
        if self.app.fails:
            raise OSError("Broken")
        return result

    def sql(self, db) -> int | None:
        self.app.runs += 1
        return 7

    async def handle_reminder(self, reminder) -> None:
        self.state.append(0 if self.key == "plain" else await self.pay())

    @task(durable=True)
    async def work(self, run) -> int | None:
        return await run.step("pay", self.pay) if self.key == "step" else None

    @work.ended
    async def worked(self, run) -> None:
        self.state.append(run.result if self.key == "step" else await self.pay())

    @call
    def results(self) -> list[int | None]:
        return self.state


@asynccontextmanager
async def host(url, *, app_url=None, fails=False, keep=3e9):
    with engine_of(app_url or url) as engine:
        once = aio.ExactlyOnce(engine, keep=keep)
        app = SimpleNamespace(once=once, fails=fails, runs=0, ids=[])
        async with node_with(url, entities=[partial(Refund, app)]) as node:
            yield node, app


async def refund(node, key):
    await node.entity(Refund, key).call(Refund.begin)
    return await eventually(node.entity(Refund, key).call, Refund.results)


async def write(url):
    """Leave reminders that only their intents bring back."""
    async with host(url, fails=True) as (node, app):
        for key in "ann", "erased":
            await node.entity(Refund, key).call(Refund.begin)
        await eventually(run_sync, lambda: len(set(app.ids)) == 2)
    async with node_with(url) as node:
        never = f"update ck_reminder set retry = {2**57}"
        await node.store.database().transact(lambda t: t.execute(never))


async def use_kept(url):
    async with node_with(url) as node:
        await node.store.database().transact(Erasure("refund", "erased").run)
        assert await node.store.database().read("select key from ck_intent") == [
            ("ann",)
        ]
    async with host(url) as (node, app):
        assert await node.entity(Refund, "ann").call(Refund.results) == [7]
        assert app.runs == 0
        assert await node.store.database().read("select key from ck_intent") == []


@Promise("sql-commits-once")
async def test_a_call_does_not_run_a_held_reminder(sqlite_url):
    url = shutil.copy(KEPT / "store.db", sqlite_url)
    async with node_with(url) as node:
        held = f"update ck_reminder set stamp = stamp | {HELD_REMINDER}"
        await node.store.database().transact(lambda t: t.execute(held))
    async with host(url) as (node, app):
        assert await node.entity(Refund, "ann").call(Refund.results) == []
        assert not app.ids
        assert ("ann",) in await node.store.database().read("select key from ck_intent")


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url):
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres):
    postgres.execute(f"drop schema if exists {SCHEMA} cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema={SCHEMA}")


@pytest.mark.parametrize("has_table", [False, True])
async def test_without_the_table_only_a_reminders_sql_waits(
    postgres, caplog, has_table
):
    name = postgres.fresh_name()
    grant = (
        f"grant select, insert, update, delete on all tables in schema {name} to {name}"
    )
    parts = script(Dialect("postgresql", "ck_", name)).split("\n\n")
    postgres.execute("".join(f"{part}\n" for part in parts[:4]))
    postgres.execute(
        f"create role {name} login; grant usage on schema {name} to {name}; {grant}"
    )
    if has_table:
        postgres.execute(parts[4])
    url, owner = (
        f"{u}&schema={name}" for u in (postgres.url(user=name), postgres.url())
    )
    async with host(url, app_url=owner) as (node, app):
        assert [await refund(node, k) for k in ("plain", "step", "hook")] == [
            [0],
            [7],
            [7],
        ]
        await node.erase(Refund, "plain")
        await node.entity(Refund, "ann").call(Refund.begin)
        await eventually(run_sync, lambda: "restart the hosts" in caplog.text)
        assert re.search(r"ck_intent.*store sql", caplog.text)
        assert app.runs == 2
    postgres.execute(parts[4] + grant)
    async with host(url, app_url=owner) as (node, app):
        assert await eventually(node.entity(Refund, "ann").call, Refund.results) == [7]


@Promise("sql-commits-once")
@pytest.mark.parametrize(("runs", "result"), [(0, None), (1, 7)])
async def test_the_logged_sql_ends_a_hold(postgres, caplog, runs, result):
    name = postgres.fresh_name()
    url, within = f"{postgres.url()}&schema={name}", f"set search_path = {name}; "
    async with host(url, fails=True) as (node, app):
        await node.entity(Refund, "step").call(Refund.begin)
        await eventually(run_sync, lambda: app.ids)
    postgres.execute(within + "delete from ck_once")
    async with host(url, keep=0.001) as (node, app):
        await eventually(run_sync, lambda: "step_held" in caplog.text)
        inserts = re.findall("`(insert into ck_once .*?)`", caplog.text)
        postgres.execute(within + inserts[runs])
        [(number,)] = await node.store.database().read("select id from ck_task")
        assert await repairs.request(node._runtime, "refund/step", "retry", number, 5)
        results = await eventually(node.entity(Refund, "step").call, Refund.results)
        assert (results, app.runs) == ([result], runs)


if __name__ == "__main__":
    main(sys.argv[1], write, SCHEMA)
