"""Expired answers go, with their index and in a store that lacks it."""

import re
import sqlite3
from contextlib import closing, suppress

import pytest
import trio

from clusterkit.durable.answers import expiry
from clusterkit.durable.answers.caller_row import EXPIRY_GRAIN, CallerRow
from clusterkit.durable.answers.expiry import add_index, prune
from clusterkit.durable.answers.statements import ANSWERED
from clusterkit.errors import DecodeError
from clusterkit.store import sweep
from clusterkit.store.clock_guard import DOUBT, PROBATION, ClockGuard
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import Transaction
from clusterkit.store.setup.preparation import script
from clusterkit.testing import simulated
from tests.durable.answers.shops import Shop, prune_now
from tests.durable.tables import commit, opened
from tests.promises import Promise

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


@Promise("durable-call-once")
@Promise("idempotency-key-once")
@pytest.mark.parametrize("is_indexed", [True, False])
async def test_only_expired_answers_go(store_url, monkeypatch, is_indexed):
    monkeypatch.setattr(sweep, "STEP", 2)
    async with opened(store_url) as (tables, database):
        if not is_indexed:
            await drop_index(database)
        for key in "", "a":
            await commit(tables, key, rows={ANSWERED: ROWS})
        assert await prune(database, 2) is is_indexed
        left = await database.read("select key, id from ck_answer order by 1, 2")
        assert left == [(key, f"k{n}") for key in ("", "a") for n in (0, 2, 4)]


@Promise("old-data-opens")
async def test_a_host_adds_the_index_to_an_older_store(store_url, monkeypatch):
    async with opened(store_url) as (_, database):
        await drop_index(database)
        monkeypatch.setattr(expiry, "PRUNE_INTERVAL", 0.01)
        database.spawn(expiry.prune_regularly, database, ClockGuard(database))
        with trio.fail_after(60):
            while not await prune(database, 2):
                await trio.sleep(0.01)


async def test_a_large_file_is_left_to_an_administrator(
    sqlite_url, monkeypatch, caplog
):
    monkeypatch.setattr("clusterkit.store.search.index_build.SQLITE_BUILD_ROWS", 5)
    async with opened(sqlite_url) as (tables, database):
        await drop_index(database)
        await commit(tables, "a", rows={ANSWERED: ROWS})
        await add_index(database)
        assert not await prune(database, 2)
        await database.transact(lambda t: t.execute(advice(caplog)))
        assert await prune(database, 2)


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
        assert not await prune(database, 2)
        assert await database.read("select count(*) from ck_answer") == [(3,)]
        postgres.execute(advice(caplog))
        assert await prune(database, 2)


@Promise("durable-call-once")
def test_the_indexed_column_of_a_caller_seldom_changes():
    row, stored = CallerRow(), []
    for row.expires in 1, EXPIRY_GRAIN, EXPIRY_GRAIN + 1:
        [(_, expires, _)], _ = row.rows(b"a")
        stored.append(expires)
    assert stored == [EXPIRY_GRAIN, EXPIRY_GRAIN, 2 * EXPIRY_GRAIN]


def test_sqlite_reads_no_live_answer_to_find_the_expired():
    dialect, steps = Dialect("sqlite", "ck_"), []
    with closing(sqlite3.connect(":memory:")) as file:
        file.executescript(script(dialect))
        insert = "insert into ck_answer values ('k', 'a', ?1, ?1, x'00')"
        file.executemany(insert, [(n,) for n in range(1, 5_000)])
        file.set_progress_handler(lambda: steps.append(1), 100)
        transaction = Transaction(dialect, lambda *a: file.execute(*a).fetchall())
        expired = expiry._EXPIRED._replace(values={"past": 10})
        assert len(expired.remove_oldest(0, transaction)) == 10
    assert len(steps) < 50


@Promise("durable-call-once")
@Promise("idempotency-key-once")
@pytest.mark.parametrize(
    "ahead", [["store"], ["host"], ["store", "host"]], ids="+".join
)
@pytest.mark.parametrize("key", [None, "k"])
@simulated(seeds=[0])
async def test_a_clock_that_is_ahead_lets_no_call_run_twice(sim, ahead, key):
    """With SQLite, the store's clock is that of its host."""

    async def set_clocks(seconds):
        shop.store.set_clock(seconds * ("store" in ahead))
        sim.set_clock("h", seconds * ("host" in ahead))
        await shop.activation.durables.tables.clock.read_steady()

    shop = await Shop.open(sim)
    end = shop.end(600)
    assert await shop.send(1, "add", end=end, key=key) == 1
    await set_clocks(40 * 86_400)
    await prune_now(shop.node)
    assert await shop.send(2, "add", key=key) == (1 if key else 2)
    await shop.reload()
    await shop.send(3, "add", 0)  # it writes the caller's row anew
    await set_clocks(0)
    await shop.reload()
    assert await shop.send(1, "add", end=end, key=key, repeat=True) == 1


@Promise("durable-call-once")
@pytest.mark.parametrize("key", [None, "k"])
@simulated(seeds=[0])
async def test_an_erasure_at_a_wrong_time_lets_no_call_run_twice(sim, key):
    shop = await Shop.open(sim)
    end = shop.end(600)
    assert await shop.send(1, "add", end=end, key=key) == 1
    shop.store.set_clock(40 * 86_400)
    await shop.node.erase(shop.Till, "a")
    shop.store.set_clock(0)
    await trio.sleep(2 * PROBATION)
    with suppress(DecodeError):
        await shop.send(1, "add", end=end, key=key, repeat=True)
    assert len(shop.runs) == 1


@Promise("idempotency-key-once")
@simulated(seeds=[0])
async def test_a_clock_that_keeps_its_new_time_counts_after_a_day(sim):
    def lag():
        return (clock.now() - clock.surely_past()) / 1e6

    database = (await sim.start("h", store="db")).store.database()
    clock = ClockGuard(database)
    await clock.read()
    sim.store("db").set_clock(3600)
    sim.set_clock("h", 3600)
    await clock.read_steady()
    assert lag() == pytest.approx(3600, abs=1)
    clock._jumped_at -= DOUBT - PROBATION
    assert lag() == pytest.approx(0, abs=1)
