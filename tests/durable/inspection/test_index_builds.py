"""Hosts build the indexes and the view: at once, after faults, without rights, in backups.

`python -m tests.durable.inspection.test_index_builds FOLDER` writes the kept files for a new format.
"""

import json
import logging
import re
import shutil
import sqlite3
import sys
import threading
from contextlib import AsyncExitStack, closing
from pathlib import Path

import pytest
import trio

from clusterkit.durable import indexes
from clusterkit.errors import StoreDown, StoreError
from clusterkit.store.dialect import Dialect
from clusterkit.store.search.indexes import index_script
from clusterkit.store.setup.preparation import script
from clusterkit.testing import simulated
from tests.durable.hosts import Hosts
from tests.durable.inspection.indexed_stores import (
    ORDERS,
    STORED,
    Order,
    Sale,
    Unindexed,
    assert_found,
    fill,
    found,
    place,
    psql,
    quick,  # noqa: F401 - a fixture
    run,
)
from tests.durable.kept_stores import main
from tests.promises import Promise
from tests.store.backups import documented_pattern
from tests.store.nodes import node_with
from tests.waiting import until

KEPT = Path(__file__).parent / "format1"


def events(caplog, name):
    return [text for text in caplog.messages if text.startswith(name)]


@simulated
async def test_a_simulated_host_builds_through_an_outage_and_again_after_a_drop(sim):
    store = sim.store("app.db")
    await place(await sim.start("a", store="app.db", entities=[Unindexed]))
    await sim.crash("a")
    store.fail_requests(0.5)
    node = await sim.start("b", store="app.db", entities=[Order])
    await assert_found(node)
    store.execute(f"drop index ck_{STORED[0].name}")
    await assert_found(node)


async def test_a_write_waits_for_a_build_of_sqlite_beyond_its_time(
    sqlite_url, monkeypatch
):
    monkeypatch.setattr("clusterkit.store.database.BUILD_LOOK", 60.0)
    began, may_end = threading.Event(), threading.Event()

    def build(_):
        began.set()
        may_end.wait()

    async with (
        node_with(sqlite_url, "a") as builder,
        node_with(sqlite_url, "b") as host,
    ):
        database = host.store.database()
        has_built, usual, looks = database._engine.has_built, database.timeout, []

        async def counted(within):
            looks.append(await has_built(within))
            return looks[-1]

        async with trio.open_nursery() as nursery:
            nursery.start_soon(builder.store.database().run_alone, build)
            try:
                await until(began.is_set)
                database._engine.has_built, database.timeout = counted, 0.05
                nursery.start_soon(database.transact, lambda t: t.execute("select 1"))
                await until(lambda: len(looks) >= 2)
                assert not database.is_down
            finally:
                database.timeout = usual
                may_end.set()
        assert await has_built(3600)
        assert not await has_built(0)


@pytest.mark.parametrize("url", ["postgres_url", "pgbouncer_url", "sqlite_url"])
async def test_hosts_that_start_at_once_build_each_index_once(url, request, caplog):
    caplog.set_level(logging.INFO, "clusterkit.store")
    url = request.getfixturevalue(url)
    await fill(url)

    async def host(name):
        async with node_with(url, name, entities=[Order]) as node:
            await assert_found(node)

    async with trio.open_nursery() as nursery:
        for name in "abc":
            nursery.start_soon(host, name)
    assert not events(caplog, "index_interrupted") + events(caplog, "index_not_built")
    if url.startswith("postgresql"):
        assert len(events(caplog, "index_building")) == len(STORED)


async def test_saves_go_on_during_a_build_and_an_interrupted_one_is_repeated(
    postgres, caplog, monkeypatch
):
    name = postgres.fresh_name()
    url = f"{postgres.url()}&schema={name}"
    await fill(url)
    waiting = f"""select pid from pg_stat_activity
        where query like 'create index%{name}%' and wait_event = 'virtualxid'"""
    async with AsyncExitStack() as stack:
        with postgres.connect() as report:  # a build waits for older snapshots
            report.execute("begin isolation level repeatable read; select 1")
            node = await stack.enter_async_context(node_with(url, entities=[Order]))
            [(pid,)] = await until(lambda: postgres.execute(waiting))
            await node.entity(Order, "b").call(Order.place, None, 1)
            with monkeypatch.context() as patch:
                patch.setattr(indexes, "PATIENCE", 0)
                with pytest.raises(StoreDown, match=r"order\(.*still being built"):
                    await found(node)
            postgres.execute(f"select pg_terminate_backend({pid})")
            await until(lambda: events(caplog, "index_interrupted"))
        await assert_found(node)
    assert postgres.execute(
        f"select count(*) from pg_index where indrelid = '{name}.ck_state'::regclass"
    ) == [(3,)]


async def test_an_administrator_builds_for_a_user_without_the_right(postgres, caplog):
    name = postgres.fresh_name()
    dialect = Dialect("postgresql", "p_", name)
    postgres.execute(script(dialect))
    postgres.execute(
        f"create role {name} login; grant usage on schema {name} to {name}"
    )
    rights = "select, insert, update, delete"
    postgres.execute(f"grant {rights} on all tables in schema {name} to {name}")
    url = f"{postgres.url(user=name)}&schema={name}&prefix=p_"
    async with node_with(url, entities=[Order]) as node:
        await place(node)
        with pytest.raises(
            StoreError, match=f"sql --entity order={Order.__module__}:Order`"
        ):
            await found(node)
        assert events(caplog, "index_not_built")
        for _ in range(2):  # it skips what exists
            psql(postgres, index_script(dialect, STORED).encode())
        await place(node)
        await assert_found(node)


async def test_the_view_has_the_states_of_any_durable_kind(store_url):
    async with node_with(store_url, entities=[Unindexed]) as node:
        await place(node)
        await node.store.delete("order", "b")
        await node.store.save("plain", "x", 0, [1])
        await node.store.table("prices").set("tea", 3)
        rows = await node.store.database().read(
            "select kind, key, version, cast(state as text) from ck_entity order by 1, 2"
        )
    assert [(*row[:3], row[3] and json.loads(row[3])["cents"]) for row in rows] == [
        ("order", "a", 1, 5),
        ("order", "c", 1, -5),
        ("plain", "x", None, None),
    ]


async def test_the_view_of_postgresql_reads_one_key_by_the_primary_key(postgres):
    name = postgres.fresh_name()
    await fill(f"{postgres.url()}&schema={name}")
    with postgres.connect() as connection:
        connection.execute("set enable_seqscan = off")
        query = f"select state from {name}.ck_entity where kind = 'order' and key = 'a'"
        plan = str(connection.execute(f"explain {query}").fetchall())
    assert re.search(r"Index Cond: \(\(kind = .* AND \(key = ", plan), plan


async def test_the_documented_backup_restores_in_place_and_into_a_new_database(
    postgres,
):
    pattern = documented_pattern()
    name = postgres.fresh_name()
    async with node_with(f"{postgres.url()}&schema={name}", entities=[Order]) as node:
        await place(node)
        await assert_found(node)
    backup = run(postgres, "pg_dump", "-c", "--if-exists", "--table", name + pattern)
    postgres.execute(f"create database {name}")
    dialect = Dialect("postgresql", "ck_", name)
    first = f"{script(dialect)}\n{index_script(dialect, STORED)}"
    psql(postgres, first.encode(), database=name)
    for database in "postgres", name:
        psql(postgres, backup, "--single-transaction", database=database)
        count = f"select count(*) from {name}.ck_entity"
        assert postgres.execute(count, database) == [(3,)]
        url = f"{postgres.url(database)}&schema={name}"
        async with node_with(url, entities=[Order]) as node:
            await assert_found(node)


def test_the_reference_has_the_sql_of_an_index():
    page = Path(__file__).parents[3] / "docs" / "internals" / "store-format.md"
    [index, *_] = STORED
    text = page.read_text("utf-8")
    assert Dialect("postgresql", "ck_").render(index.create("postgresql")) in text


EARLIER = """
from clusterkit import Entity, call

class Cart(Entity):
    def dump(self): return self.key
    def load(self, value): pass
    @call
    async def place(self, user, cents): await self.save()
"""


async def test_an_earlier_release_saves_beside_the_indexes(
    store_url, tmp_path, previous_release
):
    (tmp_path / "earlier.py").write_text(EARLIER)
    async with node_with(store_url, entities=[Order]) as node:
        await place(node)
        await assert_found(node)
        with Hosts(tmp_path, store_url) as hosts:
            await hosts.start("old", "order=earlier:Cart", package=previous_release)
            async with hosts.client() as client:
                await client.entity(Order, "d").call(Order.place, None, 0)
        reader = node._optional.entities.durables.indexes
        page = await reader.page("order", STORED[0].index, [], limit=9)
        assert page.lacking == "d"


async def use_kept(url):
    """The kept indexes are used as they are, so their names and positions still hold."""
    async with node_with(url, entities=[Order]) as node:
        await assert_found(node)
        await node.entity(Order, "d").call(Order.place, "änn", 0)
        assert await found(node) == ["c", "d", "a"]
        for stored in STORED:
            reader = node._optional.entities.durables.indexes
            page = await reader.page("order", stored.index, [], limit=9)
            sale = Sale(*ORDERS["c"])
            values = [getattr(sale, name) for name in stored.index.names]
            assert stored.index.prefix(values) + b"c" in page.positions
        assert len(await node.store.database().read("select * from ck_entity")) == 4


@Promise("old-data-opens")
async def test_a_kept_file_works(sqlite_url, caplog):
    caplog.set_level(logging.INFO, "clusterkit.store")
    await use_kept(shutil.copy(KEPT / "store.db", sqlite_url))
    assert not events(caplog, "index_")
    with closing(sqlite3.connect(sqlite_url)) as connection:
        assert connection.execute("pragma integrity_check").fetchall() == [("ok",)]


@Promise("old-data-opens")
async def test_a_kept_dump_works(postgres, caplog):
    caplog.set_level(logging.INFO, "clusterkit.store")
    postgres.execute("drop schema if exists kept_index cascade")
    postgres.execute((KEPT / "postgres.sql").read_text(encoding="utf-8"))
    await use_kept(f"{postgres.url()}&schema=kept_index")
    assert not events(caplog, "index_")


async def write(url):
    async with node_with(url, entities=[Order]) as node:
        await place(node)
        await assert_found(node)


if __name__ == "__main__":
    main(sys.argv[1], write, "kept_index")
