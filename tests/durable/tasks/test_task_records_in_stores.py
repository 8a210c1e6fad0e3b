"""Durable tasks on both engines, and in the store that their first release left.

`python -m tests.durable.tasks.test_task_records_in_stores FOLDER` writes such files for a new format.
"""

import shutil
import sys
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

import psycopg
import pytest
import trio

from clusterkit import DurableEntity, call, task
from clusterkit.durable.tables import Tables
from clusterkit.errors import StoreError
from clusterkit.store.dialect import Dialect
from clusterkit.store.location import parse_location
from clusterkit.store.setup.check import check
from clusterkit.store.setup.preparation import script
from tests.durable import kept_stores as without_tasks
from tests.promises import Promise
from tests.store.nodes import node_with, together
from tests.waiting import until

KEPT = Path(__file__).parent / "format1"
KEY = 'ключ "\\'
ARGUMENTS = (b"\0\xff", {"a": (1, 2.5)})


@dataclass
class Reports:
    lines: list[str] = field(default_factory=list)


class Oven(DurableEntity[Reports], kind="oven"):
    @task(durable=True, attempts=5)
    async def bake(self, run, *args, times):
        return args == ARGUMENTS, times

    @bake.ended
    def baked(self, run):
        self.state.lines.append(f"{run.key} {run.attempt} {run.outcome} {run.result}")

    @call
    async def order(self, *keys):
        for key in keys:
            await self.bake[key].start(*ARGUMENTS, times=2)

    @call
    async def cancel(self, key):
        await self.bake[key].cancel()

    @call
    def show(self):
        return sorted(self.state.lines)


class SlowOven(Oven, kind="oven"):
    @task(durable=True)
    async def bake(self, run, *args, times):
        await trio.sleep_forever()

    @bake.ended
    async def baked(self, run):
        await trio.sleep_forever()


async def records(node):
    query = "select key, task_key, state, unfinished from ck_task order by key, id"
    return await node.store.database().read(query)


async def finished(url):
    """Return what the tasks in a store report, once they have ended without a caller."""
    async with node_with(url, entities=[Oven]) as node:
        with trio.fail_after(60):
            while await records(node):
                await trio.sleep(0.02)
        return await node.entity(Oven, KEY).call(Oven.show)


@Promise("durable-task-restarts")
async def test_tasks_outlast_a_shutdown_but_not_the_deletion_of_their_key(store_url):
    async with node_with(store_url, entities=[SlowOven]) as node:
        for key in KEY, "gone":
            await node.entity(Oven, key).call(Oven.order, "", KEY)
        await node.store.delete("oven", "gone")
    async with node_with(store_url) as node:
        assert await records(node) == [
            (KEY, "", "running", 0),
            (KEY, KEY, "running", 0),
        ]
    assert await finished(store_url) == [f"{k} 2 done (True, 2)" for k in ("", KEY)]


@Promise("only-crashes-use-attempts")
async def test_a_release_counts_once_and_spares_the_attempts_of_other_hosts(store_url):
    taken = "update ck_task set attempt = 2 where task_key = 'taken'"
    async with node_with(store_url, entities=[SlowOven]) as node:
        await node.entity(Oven, KEY).call(Oven.order, KEY, "taken")
        await node.store.database().transact(lambda t: t.execute(taken))
        await together(
            *(node._optional.entities.drain.release_attempts() for _ in "12")
        )
        found = await records(node)
        assert found == [(KEY, KEY, "running", 0), (KEY, "taken", "running", 1)]


@Promise("hook-and-update-once")
async def test_a_commit_finds_the_records_that_a_release_changes_meanwhile(postgres):
    url = f"{postgres.url()}&schema=released"
    postgres.execute("drop schema if exists released cascade")
    is_blocked = "select from pg_stat_activity where wait_event_type = 'Lock'"

    async def during_release(node, handler, *args):
        with (
            psycopg.connect(postgres.url()) as release,
            psycopg.connect(postgres.url(), autocommit=True) as watch,
        ):
            release.execute("update released.ck_task set unfinished = 0")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(node.entity(Oven, KEY).call, handler, *args)
                await until(lambda: watch.execute(is_blocked).rowcount)
                release.commit()

    hook_may_end = trio.Event()

    class Emptied(SlowOven, kind="oven"):
        async def baked(self, run):
            await hook_may_end.wait()

        @call
        def empty(self):
            self.delete()

    async with node_with(url, entities=[Emptied]) as node:
        await node.entity(Oven, KEY).call(Oven.order, "a")
        await during_release(node, Emptied.empty)
        assert await records(node) == []
        await node.entity(Oven, KEY).call(Oven.order, "b")
        await during_release(node, Oven.cancel, "b")
        assert await records(node) == [(KEY, "b", "cancelled", 1)]
        hook_may_end.set()


@Promise("durable-task-restarts")
async def test_a_record_keeps_its_arguments_and_counts_its_deaths(store_url):
    died = "update ck_task set unfinished = unfinished + 1"
    async with node_with(store_url, entities=[SlowOven]) as node:
        await node.entity(Oven, KEY).call(Oven.order, KEY)
    async with node_with(store_url) as node:
        await node.store.database().transact(lambda t: t.execute(died))
    async with node_with(store_url, entities=[SlowOven]) as node:
        await node.entity(Oven, KEY).call(Oven.show)
        [(data,)] = await node.store.database().read("select data from ck_task")
        *arguments, extras = node.store.decode("task", "bake", data)
        assert arguments == [[*ARGUMENTS], {"times": 2}]
        assert extras == [
            ["*args", "times", "**+"],
            bytes([0, 0, 0, 1, 0, 0, 0, 1, 0, 0]),
        ]
    assert await finished(store_url) == [f"{KEY} 3 done (True, 2)"]


@Promise("only-crashes-use-attempts")
async def test_a_task_gives_up_after_its_fifth_death(postgres_url):
    died = "update ck_task set attempt = task_key::int, unfinished = task_key::int"
    async with node_with(postgres_url, entities=[SlowOven]) as node:
        await node.entity(Oven, KEY).call(Oven.order, "4", "5")
    async with node_with(postgres_url) as node:
        await node.store.database().transact(lambda t: t.execute(died))
    assert await finished(postgres_url) == ["4 5 done (True, 2)", "5 5 failed None"]


def restored(request, folder, schema):
    """Return the URL of a copy of a kept store."""
    if request.node.callspec.params["engine"] == "sqlite":
        return shutil.copy(folder / "store.db", request.getfixturevalue("sqlite_url"))
    postgres = request.getfixturevalue("postgres")
    postgres.execute(f"drop schema if exists {schema} cascade")
    postgres.execute((folder / "postgres.sql").read_text(encoding="utf-8"))
    return f"{postgres.url()}&schema={schema}"


@Promise("old-data-opens")
@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
async def test_kept_tasks_go_on(request, engine):
    assert await finished(restored(request, KEPT, "kept_tasks")) == [
        " 2 done (True, 2)",
        "off 1 cancelled None",
        f"{KEY} 2 done (True, 2)",
    ]


@Promise("old-data-opens")
@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
async def test_a_store_from_before_tasks_gets_their_table(request, engine):
    url = restored(request, without_tasks.KEPT, "kept_durable")
    assert await finished(url) == []
    await without_tasks.use_kept(url)


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ("drop table ck_task", "backup.*third part of.*store sql"),
        ("update ck_state set version = 2 where key = 'tasks'", "format 2.*upgrade"),
    ],
)
async def test_a_newer_or_missing_table_stops_only_hosts_of_tasks(
    store_url, change, text
):
    async with node_with(store_url) as node:
        hosts = [Tables(node.store, has_tasks=True) for _ in range(3)]
        assert await together(*(tables.prepare() for tables in hosts)) == [None] * 3
        await node.store.database().transact(lambda t: t.execute(change))
        await Tables(node.store).prepare()
        with pytest.raises(StoreError, match=text):
            await Tables(node.store, has_tasks=True).prepare()
    found = await check(parse_location(store_url), 30)
    assert "a host of durable tasks could not start" in str(found["warnings"])


@pytest.mark.parametrize(
    ("engine", "digest"),
    [("postgresql", "c7760d7fdba0aecf"), ("sqlite", "f3f871c9863616aa")],
)
def test_the_printed_sql_begins_as_it_did_before_tasks(engine, digest):
    first, second, added, *_ = script(Dialect(engine, "ck_")).split("\n\n")
    before = f"{first}\n\n{second}"
    assert sha256(before.encode()).hexdigest()[:16] == digest
    assert "create table if not exists ck_task" in added


async def write(url):
    with trio.CancelScope() as scope:
        async with node_with(url, entities=[SlowOven]) as node:
            oven = node.entity(Oven, KEY)
            await oven.call(Oven.order, "", KEY, "off")
            await oven.call(Oven.cancel, "off")
            scope.cancel()


if __name__ == "__main__":
    without_tasks.main(sys.argv[1], write, "kept_tasks")
