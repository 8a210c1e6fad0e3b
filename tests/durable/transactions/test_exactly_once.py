"""`ExactlyOnce` with each library, on real databases."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import inspect
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest import mock

import pytest

from clusterkit import aio
from clusterkit.errors import ConfigError, EncodeError
from clusterkit.sagas import once_ids
from clusterkit.transactions import once_table
from tests.durable.transactions.shops import (
    LIBRARIES,
    POSTGRES,
    SHORT,
    SQLALCHEMY,
    Failed,
    Receipt,
    with_each,
)
from tests.promises import Promise

DAY = 86_400_000_000
MARGIN = DAY // 144  # ten minutes


def fail(_):
    raise Failed


@Promise("sql-commits-once")
@with_each(LIBRARIES)
async def test_an_error_rolls_back_and_a_repeat_gets_the_first_result(shop):
    async with shop.open() as once:
        with pytest.raises(Failed):
            await once("a", shop.selling(fail))
        assert (shop.stock, shop.sql("select id from ck_once")) == (10, [])
        with pytest.raises(EncodeError, match=r"result\.note"):
            await once("a", shop.selling(), object())
        assert await once("a", shop.selling(), "é\0") == Receipt("é\0")
        assert await once("a", shop.selling(), "second") == Receipt("é\0")
        assert (shop.stock, shop.runs) == (9, 3)
        assert await once("b'%s:x", shop.selling(), note="other") == Receipt("other")
        assert shop.stock == 8


@Promise("sql-commits-once")
@with_each(POSTGRES)
async def test_five_runs_at_once_wait_and_one_takes_over(shop):
    """They also race to create the table. The first fails when all others wait for it."""
    waiting = (
        f"select count(*) from pg_stat_activity where usename = '{shop.user}' "
        "and wait_event = 'transactionid'"
    )

    def hold(_):
        if shop.runs == 1:
            while shop.sql(waiting) != [(4,)]:
                threading.Event().wait(0.005)
            raise Failed

    is_async = shop.library.startswith("async")
    sell = shop.selling(partial(asyncio.to_thread, hold) if is_async else hold)
    async with shop.open() as once:
        runs = [once("a", sell, str(n)) for n in range(5)]
        results = await asyncio.gather(*runs, return_exceptions=True)
    receipts = [result for result in results if not isinstance(result, Failed)]
    assert receipts == [receipts[0]] * 4
    assert (shop.stock, shop.runs) == (9, 2)


@Promise("sql-commits-once")
@with_each(["async-maker-asyncpg"])
async def test_under_repeatable_read_a_second_run_fails_and_changes_nothing(shop):
    from sqlalchemy.exc import DBAPIError

    others = []

    async def start_other(_):
        others.append(asyncio.create_task(once("a", shop.selling()), context=Context()))
        while not shop.sql("select 1 from pg_locks where not granted"):
            await asyncio.sleep(0.005)

    async with shop.open(isolation_level="REPEATABLE READ") as once:
        await once("a", shop.selling(start_other))
        with pytest.raises(DBAPIError, match="could not serialize"):
            await others[0]
    assert (shop.stock, shop.runs) == (9, 1)


@Promise("sql-commits-once")
@with_each(SQLALCHEMY)
async def test_autocommit_is_refused_and_leaves_the_id_unused(shop):
    async with shop.open(isolation_level="AUTOCOMMIT") as once:
        with pytest.raises(ConfigError, match="without isolation_level"):
            await once("a", shop.selling())
    assert shop.runs == 0
    async with shop.open() as once:
        await once("a", shop.selling())
    assert shop.stock == 9


@Promise("sql-commits-once")
@with_each(SQLALCHEMY)
async def test_a_function_can_neither_commit_nor_roll_back(shop):
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="must not commit"):
            await once("a", shop.selling(lambda db: db.commit()))
        with pytest.raises(ConfigError, match="must not roll back"):
            await once("a", shop.selling(lambda db: db.rollback()))
        assert shop.stock == 10
        await once("a", shop.selling())
    assert shop.stock == 9


@Promise("sql-commits-once")
@with_each(["pool", "async-pool"])
async def test_a_rollback_that_psycopg_swallows_is_an_error(shop):
    from psycopg import Rollback

    async with shop.open() as once:
        with pytest.raises(ConfigError, match="must not roll back"):
            await once("a", shop.selling(mock.Mock(side_effect=Rollback)))
    assert shop.stock == 10


@Promise("sql-commits-once")
@with_each(["django"])
async def test_it_commits_although_django_has_autocommit_off(shop):
    from django.db import connections

    async with shop.open() as once:
        connections.settings["default"]["AUTOCOMMIT"] = False
        await once("a", shop.selling())
    assert shop.stock == 9


@Promise("sql-commits-once")
@with_each(["engine-pysqlite", "django"])
async def test_a_cancelled_function_rolls_back_in_its_thread(shop):
    has_begun, may_end = threading.Event(), threading.Event()

    def hold(_):
        has_begun.set()
        may_end.wait(60)

    async with shop.open() as once:
        run = asyncio.create_task(once("a", shop.selling(hold), "cancelled"))
        await asyncio.to_thread(has_begun.wait, 60)
        run.cancel()
        await asyncio.wait([run])
        may_end.set()
        assert await once("a", shop.selling(), "repeat") == Receipt("repeat")
    assert shop.stock == 9


@with_each(["engine-pysqlite"])
async def test_a_blocking_function_leaves_the_threads_of_the_loop_free(shop):
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))

    def use_thread(_):
        asyncio.run_coroutine_threadsafe(asyncio.to_thread(int), loop).result(20)

    async with shop.open() as once:
        await once("a", shop.selling(use_thread))
    assert shop.stock == 9


@with_each(["async-maker-aiosqlite"])
async def test_a_task_that_outlives_the_function_is_outside_of_it(shop):
    tasks, has_ended = [], asyncio.Event()

    async def later():
        await has_ended.wait()
        await once("b", shop.selling())

    async with shop.open() as once:
        spawn = shop.selling(lambda _: tasks.append(asyncio.create_task(later())))
        await once("a", spawn)
        has_ended.set()
        await tasks[0]
    assert shop.stock == 8


@with_each(POSTGRES)
async def test_a_missing_right_prints_the_sql_that_mends_it(shop):
    async def remedy(verb):
        with pytest.raises(ConfigError, match=f"may not {verb} the table") as caught:
            await once("a", shop.selling())
        assert caught.value.may_pass
        return re.search("`(.*)`", str(caught.value))[1].replace("USER", shop.user)

    shop.sql(f"revoke create on schema {shop.user} from {shop.user}")
    async with shop.open() as once:
        shop.sql(await remedy("create"), f"revoke update on ck_once from {shop.user}")
        shop.sql(await remedy("use"))
        await once("a", shop.selling())
    assert (shop.stock, shop.runs) == (9, 1)


@Promise("sql-commits-once")
@with_each(SHORT)
async def test_connections_that_share_no_table_are_refused(shop):
    from sqlalchemy import NullPool

    shop.url = ":memory:"
    async with shop.open(poolclass=NullPool) as once:
        with pytest.raises(
            ConfigError, match="the same database and search_path"
        ) as caught:
            await once("a", shop.selling())
        assert caught.value.may_pass
    assert shop.runs == 0


@Promise("sql-commits-once")
@with_each(LIBRARIES)
async def test_a_repeat_renews_its_row_and_expired_rows_are_deleted(shop):
    async with shop.open() as once:
        for key in "abc":
            await once(key, shop.selling())
        shop.sql(f"update ck_once set expires = expires - {30 * DAY - MARGIN}")
        shop.sql(f"update ck_once set expires = expires - {2 * MARGIN} where id <> 'c'")
        await once("a", shop.selling())
        assert len(shop.sql("select id from ck_once")) == 3
        await aio.ExactlyOnce(shop.db)("d", shop.selling())  # a first use sweeps
        assert sorted(shop.sql("select id from ck_once")) == [("a",), ("c",), ("d",)]
        await once("b", shop.selling())
    assert shop.stock == 5


@with_each(["engine-pysqlite"])
async def test_each_hundredth_use_deletes_up_to_a_thousand_rows(shop):
    async with shop.open() as once:
        await once("a", shop.selling())
        rows = ", ".join(f"('old {n}', 1, null)" for n in range(1001))
        shop.sql(f"insert into ck_once values {rows}")
        for _ in range(99):
            await once("a", shop.selling())
        assert shop.sql("select count(*) from ck_once where expires = 1") == [(1001,)]
        await once("a", shop.selling())
    assert shop.sql("select count(*) from ck_once where expires = 1") == [(1,)]


@with_each(["django"])
async def test_no_connection_of_django_stays_open_in_a_thread(shop):
    used = []
    async with shop.open() as once:
        await once("a", shop.selling(used.append))
    assert used[0].connection is None


@with_each(SHORT)
async def test_mistakes_name_their_remedy(shop):
    async def on_asyncio(db) -> None: ...

    is_async = shop.library.startswith("async")
    async with shop.open() as once:
        with pytest.raises(
            ConfigError, match=f"pass it {'an async' if is_async else 'a'} def"
        ):
            await once("a", (lambda db: None) if is_async else on_asyncio)
        with pytest.raises(ConfigError, match="must be text"):
            await once(7, shop.selling())
        with pytest.raises(ConfigError, match="is empty"):
            await once("", shop.selling())
        with pytest.raises(ConfigError, match="do not call it"):
            await once("a", None)
        for keep in (0, -1, "1", True, float("nan"), timedelta.max):
            with pytest.raises(ConfigError, match="keep must be"):
                aio.ExactlyOnce(shop.db, keep=keep)
        with pytest.raises(ConfigError, match="pass an engine or sessionmaker"):
            aio.ExactlyOnce(shop.url)


def test_importing_clusterkit_imports_no_driver():
    program = (
        "import sys, clusterkit.aio, clusterkit.testing\n"
        "print(*(m for m in sys.modules if m.startswith("
        "('sqlalchemy', 'django', 'asyncpg', 'psycopg', 'aiosqlite'))))"
    )
    assert subprocess.check_output([sys.executable, "-c", program]).strip() == b""


@Promise("sql-commits-once")
@with_each(SHORT)
async def test_a_rollback_in_sql_leaves_the_id_unused(shop):
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="must not roll back"):
            await once("a", shop.selling(lambda db: shop.run(db, "rollback")))
        assert shop.stock == 10
        await once("a", shop.selling())
    assert shop.stock == 9


@with_each(["engine-pysqlite"])
async def test_another_kind_of_database_is_refused(shop):
    async with shop.open() as once:
        shop.db.dialect.name = "mysql"
        with pytest.raises(ConfigError, match="does not support mysql"):
            await once("a", shop.selling())
    assert shop.runs == 0


@with_each(["engine-pysqlite"])
async def test_the_database_says_why_it_cannot_create_the_table(shop):
    from sqlalchemy.exc import OperationalError

    shop.sql("create index ck_once on stock (n)")
    async with shop.open() as once:
        with pytest.raises(OperationalError, match="already an index named ck_once"):
            await once("a", shop.selling())
    assert shop.runs == 0


@Promise("sql-commits-once")
@with_each(SHORT)
async def test_a_function_that_loses_its_claim_commits_nothing(shop):
    async with shop.open() as once:
        with pytest.raises(ConfigError, match="must not roll back"):
            await once(
                "a", shop.selling(lambda db: shop.run(db, "delete from ck_once"))
            )
    assert (shop.stock, shop.sql("select id from ck_once")) == (10, [])


@with_each(["async-asyncpg", "engine-psycopg"])
async def test_only_a_collision_of_the_sweep_lets_the_run_go_on(shop):
    def fail_with(code):
        shop.sql(
            "create or replace function fail() returns trigger language plpgsql as "
            f"$$ begin raise 'no sweep' using errcode = '{code}'; end $$"
        )

    async with shop.open() as once:
        await once("a", shop.selling())
        fail_with("serialization_failure")
        shop.sql("create trigger t before delete on ck_once execute function fail()")
        assert await aio.ExactlyOnce(shop.db)("b", shop.selling()) == Receipt("sold")
        fail_with("disk_full")
        with pytest.raises(Exception, match="no sweep"):
            await aio.ExactlyOnce(shop.db)("c", shop.selling())
    assert shop.stock == 8


def host_in(year):
    return mock.patch.object(
        once_table, "now", return_value=datetime(year, 1, 1, tzinfo=UTC)
    )


@Promise("sql-commits-once")
@with_each(["engine-pysqlite", "async-asyncpg"])
async def test_an_id_expires_only_if_the_host_and_the_database_agree(shop):
    async def ids_after_a_sweep(year):
        with host_in(year):
            await aio.ExactlyOnce(shop.db, keep=86_400)("new", shop.selling())
        return dict(shop.sql("select id, expires from ck_once"))

    in_2000, in_2200 = 10_957 * DAY, 84_006 * DAY
    async with shop.open() as once:
        with host_in(2000):
            await once("recent", shop.selling())
        rows = f"('older', {in_2000 - 1}, null), ('old', {in_2000}, null)"
        shop.sql(f"insert into ck_once values {rows}")
        assert {*await ids_after_a_sweep(2000)} == {"old", "recent", "new"}
        assert await ids_after_a_sweep(2200) == {
            "recent": mock.ANY,
            "new": in_2200 + DAY,
        }


@with_each(["engine-pysqlite", "async-asyncpg"])
async def test_the_statement_of_a_refusal_records_a_result(shop):
    async def count(db) -> int:
        raise AssertionError

    def count_blocking(db) -> int:
        raise AssertionError

    async with shop.open() as once:
        await once("first", shop.selling())
        statement = str(once_ids.forgotten("it's", 1)).split("`")[1]
        shop.sql(statement.replace("'null'", "'42'"))
        sweeping = aio.ExactlyOnce(shop.db)
        await sweeping("second", shop.selling())
        is_async = inspect.iscoroutinefunction(shop.selling())
        assert await sweeping("it's", count if is_async else count_blocking) == 42
    assert 0 not in dict(shop.sql("select id, expires from ck_once")).values()


def test_a_table_shows_its_seconds():
    assert repr(once_table.OnceTable(None, 999_999)) == "<OnceTable keep=999999>"


@with_each(["maker-psycopg2", "async-asyncpg"])
async def test_an_error_of_the_function_keeps_its_class(shop):
    async with shop.open() as once:
        with pytest.raises(Exception, match="division by zero") as caught:
            await once("a", shop.selling(lambda db: shop.run(db, "select 1 / 0")))
    assert not isinstance(caught.value, ConfigError)
    assert shop.stock == 10
