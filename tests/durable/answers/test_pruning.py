"""Expired answers go, with their index and in a store that lacks it."""

import re
import sqlite3
from contextlib import closing

import pytest
import trio

from clusterkit.entities.durable.answers import expiry
from clusterkit.entities.durable.answers.caller_row import EXPIRY_GRAIN, CallerRow
from clusterkit.entities.durable.answers.expiry import add_index, prune
from clusterkit.entities.durable.answers.statements import ANSWERED
from clusterkit.store import sweep
from clusterkit.store.clock_guard import PROBATION, ClockGuard
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import Transaction
from clusterkit.store.schema import script
from clusterkit.testing import simulated
from tests.durable.answers.test_answers import Shop
from tests.durable.test_tables import commit, opened

ROWS = [(f"k{n}", [2**62, 1, 2**61, 1][n % 4], b"") for n in range(6)]


async def drop_index(database):
    schema = '"{schema}".' * bool(database.location.schema)
    await database.transact(
        lambda t: t.execute(f"drop index {schema}ck_answer_expires")
    )


def advice(caplog):
    [text] = [
        r.fields["error"]
        for r in caplog.records
        if getattr(r, "event", "") == "index_not_built"
    ]
    return re.search("`(.*)`", text)[1]


@pytest.mark.parametrize("is_indexed", [True, False])
async def test_only_expired_answers_go(store_url, monkeypatch, is_indexed):
    monkeypatch.setattr(sweep, "STEP", 2)
    async with opened(store_url) as (tables, database):
        if not is_indexed:
            await drop_index(database)
        for key in "", "a":
            await commit(tables, key, rows={ANSWERED: ROWS})
        assert await prune(database) is is_indexed
        left = await database.read("select key, id from ck_answer order by 1, 2")
        assert left == [(key, f"k{n}") for key in ("", "a") for n in (0, 2, 4)]


async def test_a_host_adds_the_index_to_an_older_store(store_url, monkeypatch):
    async with opened(store_url) as (_, database):
        await drop_index(database)
        monkeypatch.setattr(expiry, "PRUNE_INTERVAL", 0.01)
        database.spawn(expiry.prune_regularly, database, ClockGuard(database))
        with trio.fail_after(60):
            while not await prune(database):
                await trio.sleep(0.01)


async def test_a_large_file_is_left_to_an_administrator(
    sqlite_url, monkeypatch, caplog
):
    monkeypatch.setattr("clusterkit.store.index_build.SQLITE_BUILD_ROWS", 5)
    async with opened(sqlite_url) as (tables, database):
        await drop_index(database)
        await commit(tables, "a", rows={ANSWERED: ROWS})
        await add_index(database)
        assert not await prune(database)
        await database.transact(lambda t: t.execute(advice(caplog)))
        assert await prune(database)


async def test_a_user_without_the_right_prunes_and_names_the_sql(postgres, caplog):
    name = postgres.fresh_name()
    postgres.execute(
        f"""{script(Dialect("postgresql", "p_", name))}
        drop index {name}.p_answer_expires;
        create role {name} login; grant usage on schema {name} to {name};
        grant select, insert, update, delete on all tables in schema {name} to {name}"""
    )
    url = f"{postgres.url(user=name)}&schema={name}&prefix=p_"
    async with opened(url) as (tables, database):
        await commit(tables, "a", rows={ANSWERED: ROWS})
        await add_index(database)
        assert not await prune(database)
        assert await database.read("select count(*) from ck_answer") == [(3,)]
        postgres.execute(advice(caplog))
        assert await prune(database)


def test_the_indexed_column_of_a_caller_seldom_changes():
    row, stored = CallerRow(), []
    for row.expires in 1, EXPIRY_GRAIN, EXPIRY_GRAIN + 1:
        [(_, expires, _)], _ = row.rows(b"a")
        stored.append(expires)
    assert stored == [EXPIRY_GRAIN, EXPIRY_GRAIN, 2 * EXPIRY_GRAIN]


def test_sqlite_reads_no_live_answer_to_find_the_expired():
    dialect, steps = Dialect("sqlite", "ck_"), []
    with closing(sqlite3.connect(":memory:")) as file:
        file.create_function("wall_clock", 0, lambda: 10)
        file.executescript(script(dialect))
        insert = "insert into ck_answer values ('k', 'a', ?1, ?1, x'00')"
        file.executemany(insert, [(n,) for n in range(1, 5_000)])
        file.set_progress_handler(lambda: steps.append(1), 100)
        transaction = Transaction(dialect, lambda *a: file.execute(*a).fetchall())
        assert len(expiry._EXPIRED.remove_oldest(0, transaction)) == 10
    assert len(steps) < 50


@simulated(seeds=[0])
async def test_no_answer_goes_while_the_clock_is_briefly_ahead(sim, monkeypatch):
    shop = await Shop.open(sim)
    await shop.send(1, "add")
    [node] = sim.nodes.values()
    database = node.store.database()
    monkeypatch.setattr(expiry, "PRUNE_INTERVAL", 1)
    database.spawn(expiry.prune_regularly, database, ClockGuard(database))
    shop.store.set_clock(86_400)
    await trio.sleep(10)
    assert shop.store.execute("select id from ck_answer")
    await trio.sleep(PROBATION)
    assert not shop.store.execute("select id from ck_answer")
