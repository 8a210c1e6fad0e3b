"""Isolation levels, `SET LOCAL`, pipelines, kinds of cursors, and commits by text."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import sqlite3
from contextlib import AsyncExitStack, closing, suppress
from inspect import isawaitable

import psycopg
import pytest
from psycopg import rows

from clusterkit import aio, blocking
from clusterkit.errors import ConfigError
from tests.durable.transactions.databases import Basket, Database
from tests.durable.transactions.shops import (
    LIBRARIES,
    POSTGRES,
    SELL,
    SHORT,
    Shop,
    with_each,
)
from tests.promises import Promise


@pytest.fixture
def shop(request):
    return Shop(request.param, request)


def sending(shop, sql):
    return shop.selling(lambda db: shop.run(db, sql))


def post(db, item, **options):
    front = aio if isinstance(db, psycopg.AsyncConnection) else blocking
    return front.using(db, **options).entity(Basket, "k").post(Basket.add, item)


async def done(result):
    return await result if isawaitable(result) else result


@Promise("sql-commits-once")
@with_each(LIBRARIES)
async def test_a_function_cannot_end_its_transaction_by_text(shop):
    async with shop.open() as once:
        for sql in ("COMMIT", "/* now */ end", "rollback"):
            verb = "commit" if sql != "rollback" else "roll back"
            with pytest.raises(ConfigError, match=f"must not {verb}"):
                await once("a", sending(shop, sql))
        assert (shop.stock, shop.sql("select id from ck_once")) == (10, [])
        await once("a", sending(shop, "select 'commit'"))
    assert shop.stock == 9


@with_each(POSTGRES)
async def test_the_guard_against_commits_lets_other_statements_pass(shop):
    shop.sql(f"alter table stock owner to {shop.user}")
    others = "close all", "set constraints all immediate", "alter table stock add m int"
    async with shop.open() as once:
        for sql in 2 * others:
            await once(sql, sending(shop, sql))
    assert shop.stock == 7


@Promise("sql-commits-once")
@with_each(["engine-psycopg"])
async def test_a_function_cannot_commit_on_the_raw_connection(shop):
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="must not commit"):
            await once("a", shop.selling(lambda db: db.connection.commit()))
    assert shop.stock == 10


@Promise("sql-commits-once")
@with_each(POSTGRES)
async def test_a_setting_holds_until_the_commit_but_not_for_the_id(shop):
    user = shop.user
    shop.sql(
        f"create role {user}_tenant role {user}; create table seen (setting text)",
        "create function note() returns trigger language plpgsql security definer as $$ "
        f"begin insert into {user}.seen values (current_setting('role')), "
        "(current_setting('search_path')); return null; end $$",
        "create constraint trigger note after update on stock initially deferred "
        "for each row execute function note()",
    )
    async with shop.open() as once:
        for setting in 2 * ["search_path = acme", f"role {user}_tenant"]:
            await once(setting, sending(shop, f"set local {setting}"))
        with pytest.raises(ConfigError, match="isolation level on the engine"):
            await once(
                "a", sending(shop, "set transaction isolation level serializable")
            )
    assert shop.stock == 8
    assert {("acme",), (f"{user}_tenant",)} < {*shop.sql("select setting from seen")}


@Promise("sql-commits-once")
@with_each(["engine-psycopg", "async-maker-asyncpg"])
async def test_a_setting_that_outlives_its_function_makes_no_second_table(shop):
    shop.sql(f"create schema {shop.user}_acme authorization {shop.user}")
    sell = sending(shop, f"set search_path = {shop.user}_acme")
    async with shop.open() as once:
        await once("a", sell)
        with pytest.raises(ConfigError, match="use SET LOCAL") as caught:
            await once("a", sell)
        assert caught.value.may_pass
    assert shop.runs == 1


@with_each(["async-maker-asyncpg", "async-engine-psycopg"])
async def test_unrelated_runs_collide_at_no_isolation_level(shop):
    async def meet(db, barrier) -> None:
        await barrier.wait()

    for level in (
        "READ COMMITTED",
        "REPEATABLE READ",
        "SERIALIZABLE",
    ):
        async with shop.open(isolation_level=level) as once:
            await once(level, shop.selling())
            shop.sql("update ck_once set expires = 1", "analyze ck_once")
            barrier = asyncio.Barrier(5)
            async with asyncio.TaskGroup() as group:
                for n in range(5):  # each first use also sweeps
                    group.create_task(
                        aio.ExactlyOnce(shop.db)(f"{level}{n}", meet, barrier)
                    )
        assert shop.sql("select count(result) from ck_once where expires > 1") == [(5,)]


@with_each(POSTGRES)
async def test_a_read_only_connection_is_refused(shop):
    shop.sql(f"alter user {shop.user} set default_transaction_read_only = on")
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="on the primary") as caught:
            await once("a", shop.selling())
        assert caught.value.may_pass


@pytest.mark.parametrize("shop", ["pool", "async-pool"], indirect=True)
@pytest.mark.parametrize(
    ("cursor", "row"),
    [("RawCursor", rows.scalar_row), ("ClientCursor", rows.class_row(Exception))],
)
def test_a_pool_may_make_any_cursors_and_rows(shop, cursor, row, request):
    database = Database("postgresql", request)
    shop.sql(f"grant insert on public.{database.table} to {shop.user}")
    cursor = getattr(psycopg, "Async" * ("async" in shop.library) + cursor)

    async def run():
        async with shop.open() as once:
            shop.db.kwargs = {"cursor_factory": cursor, "row_factory": row}
            sell = shop.selling(lambda db: post(db, 1, **database.options))
            assert await once("a", sell, "first") == await once("a", sell, "second")

    asyncio.run(run())
    assert (shop.stock, database.items()) == (9, [1])


@Promise("sql-commits-once")
@pytest.mark.parametrize("cls", [psycopg.Connection, psycopg.AsyncConnection])
def test_a_post_in_a_pipeline_needs_a_transaction(cls, request):
    database = Database("postgresql", request)

    async def in_pipeline(db):
        await done(db.execute("select pg_sleep(0.01)"))
        with pytest.raises(ConfigError, match="autocommit mode"):
            await done(post(db, -1, **database.options))
        await done(db.set_autocommit(False))
        for item, end in ((-2, db.rollback), (1, db.commit)):
            await done(post(db, item, **database.options))
            await done(end())
        with pytest.raises(ConfigError, match="no table"):
            await done(post(db, -3, prefix="other_"))

    async def run():
        db = await done(cls.connect(database.url, autocommit=True))
        if cls is psycopg.Connection:
            with db, db.pipeline():
                await in_pipeline(db)
        else:
            async with db, db.pipeline():
                await in_pipeline(db)

    asyncio.run(run())
    assert database.items() == [1]


@Promise("sql-commits-once")
def test_a_post_works_under_each_setting_or_names_the_remedy(request):
    database = Database("postgresql", request)
    with closing(psycopg.connect(database.url)) as db:
        for setting, remedy in (
            ("local search_path = acme", 'search_path .* schema=, such as "public"'),
            ("transaction read only", "on the primary"),
        ):
            db.execute(f"set {setting}")
            with pytest.raises(ConfigError, match=remedy) as caught:
                post(db, -1, **database.options)
            assert caught.value.may_pass
            db.rollback()
        for level in psycopg.IsolationLevel:
            db.isolation_level = level
            db.tpc_begin("post")
            db.execute("set local search_path = acme")
            post(db, level.value, schema="public", **database.options)
            db.tpc_commit()
    assert database.items() == [1, 2, 3, 4]


def driver_of(db):
    if hasattr(db, "sync_session"):
        db = db.sync_session.get_transaction()._connections.copy().popitem()[1][0]
    return db.connection.driver_connection


@Promise("sql-commits-once")
@with_each(SHORT)
async def test_a_commit_on_the_driver_of_sqlite_is_refused(shop):
    def caught(db):
        async def wait(result):
            with suppress(sqlite3.Error):
                await result

        with suppress(sqlite3.Error):
            return wait(driver_of(db).commit())

    async with shop.open() as once:
        for end in (
            lambda db: driver_of(db).commit(),
            lambda db: driver_of(db).executescript(SELL),
            lambda db: driver_of(db).execute("end"),
            caught,
        ):
            with pytest.raises(ConfigError, match="in place of executescript"):
                await once("a", shop.selling(end))
            assert shop.stock == 10
        await once("a", shop.selling())
        await once("b", shop.selling(lambda db: db.begin_nested()))
    assert shop.stock == 8


@with_each(SHORT)
async def test_the_authorizer_of_the_application_stays_in_force(shop):
    def forbid(action, *_):
        return sqlite3.SQLITE_DENY * (action == sqlite3.SQLITE_DROP_TABLE)

    def authorize(connection, _):
        driver = connection if shop.library == "engine-pysqlite" else None
        if driver is None:
            own = connection.driver_connection
            connection.run_async(
                lambda _: own._execute(own._conn.set_authorizer, forbid)
            )
        else:
            driver.set_authorizer(forbid)

    from sqlalchemy import event, exc

    async with shop.open(pool_size=1, max_overflow=0) as once:
        is_async = shop.library.startswith("async")
        event.listen(
            shop.db.kw["bind"].sync_engine if is_async else shop.db,
            "connect",
            authorize,
        )
        await once("a", shop.selling())
        with pytest.raises(exc.DatabaseError, match="not authorized"):
            await once("b", sending(shop, "drop table stock"))
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context if is_async else stack.enter_context
            db = await done(enter(shop.db.begin()))
            await done(shop.run(db, SELL))
            with pytest.raises(exc.DatabaseError, match="not authorized"):
                await done(shop.run(db, "drop table stock"))
    assert shop.stock == 8


@Promise("sql-commits-once")
@with_each(["async-maker-aiosqlite"])
async def test_a_function_may_leave_a_savepoint_open(shop):
    async with shop.open() as once:

        async def nest(db):
            await db.begin_nested()
            await shop.run(db, "update stock set n = n - 1")

        await once("a", shop.selling(nest))
    assert shop.stock == 8


@with_each(["async-asyncpg", "pool-autocommit"])
async def test_the_refusal_of_a_raw_rollback_tells_of_later_sql(shop):
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="later SQL may have committed"):
            await once("a", sending(shop, "rollback; update stock set n = 5"))
    assert shop.stock == 5
