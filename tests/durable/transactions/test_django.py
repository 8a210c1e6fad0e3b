"""Django's set-ups with `ExactlyOnce`, with `using`, and in the code that a node runs."""

from __future__ import annotations

import asyncio  # noqa: TID251 - Django runs on it
import queue
import threading
from contextlib import ExitStack, suppress
from functools import partial
from unittest import mock

import anyio
import pytest
import trio
from asgiref.sync import sync_to_async
from django import conf
from django.core.handlers.base import BaseHandler
from django.db import (
    ConnectionHandler,
    Error,
    connection,
    connections,
    router,
    transaction,
)
from psycopg import IsolationLevel
from psycopg.sql import SQL

import clusterkit
from clusterkit import TaskRun, aio, blocking, call, task
from clusterkit.errors import ConfigError
from clusterkit.frameworks import django_connections
from clusterkit.transactions import django_transactions
from tests.durable.transactions.databases import Basket, Database, Undone
from tests.durable.transactions.django_site import NODE
from tests.promises import Promise

SELL = "insert into sale default values"
POOL = {"OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}
SETUPS = {
    "defaults": {},
    "manual": {"AUTOCOMMIT": False},
    "persistent": {"CONN_MAX_AGE": None},
    "health checks": {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True},
    "pool": POOL,
    "binding": {"OPTIONS": {"server_side_binding": True}},
    "role": {"OPTIONS": {"assume_role": "postgres"}},
    **{it.name: {"OPTIONS": {"isolation_level": it}} for it in IsolationLevel},
}


def once(function, key="a", db=connection):
    return asyncio.run(aio.ExactlyOnce(db)(key, function))


def post(store, item, db=connection):
    blocking.using(db, **store.options).entity(Basket, "a").post(Basket.add, item)


def execute(sql, alias="default"):
    with connections[alias].cursor() as cursor:
        cursor.execute(sql)


@Promise("sql-commits-once")
@pytest.mark.parametrize("setup", SETUPS)
def test_rows_and_posts_commit_together(make_site, request, setup):
    site = make_site(ATOMIC_REQUESTS=True, **SETUPS[setup])
    store = Database("postgresql", request)

    def sell(_, *, fails=False):
        site.sales.create()
        post(store, len([*site.sales.iterator()]))
        with suppress(Undone), transaction.atomic():
            execute(SELL)
            post(store, -1)
            raise Undone
        if fails:
            raise Undone

    with pytest.raises(Undone):
        once(partial(sell, fails=True))
    once(sell)
    once(sell)
    view = BaseHandler().make_view_atomic(sell)
    with pytest.raises(Undone):
        view(None, fails=True)
    view(None)
    transaction.commit()
    assert (site.sold, store.items()) == (2, [1, 2])


def test_a_router_may_send_only_reads_to_another_alias(make_site):
    site, used = make_site(), []
    elsewhere = mock.Mock(
        **{f"db_for_{v}.return_value": "other" for v in ("read", "write")}
    )

    def read(_) -> int:
        used.append(connections["other"])
        with transaction.atomic("other"), transaction.atomic("other"):
            execute("/* update */ (select 'a; delete' as \"into\");", "other")
            return site.sales.count()

    def sell(_):
        site.sales.create()

    with mock.patch.dict(vars(router), routers=[elsewhere]):
        assert once(read, "read") == 0
        assert (used[0].connection, used[0].execute_wrappers) == (None, [])
        with pytest.raises(ConfigError, match=r"connections\['other'\]"):
            once(sell)
        once(sell, db=connections["other"])
    assert site.sold == 1


@Promise("sql-commits-once")
def test_a_raw_write_to_another_alias_is_refused(make_site):
    site = make_site()
    hidden = (
        f"with s as ({SELL}) select 1",
        "select 1; truncate sale",
        f"-- select\n{SELL}",
    )
    for sql in (SELL.encode(), SQL(SELL), *hidden):
        with pytest.raises(ConfigError, match="could happen twice"):
            once(lambda _, sql=sql: execute(sql, "other"))
    assert site.sold == 0


@Promise("sql-commits-once")
@pytest.mark.parametrize("setup", ["defaults", "pool", "binding"])
def test_copies_and_stored_functions_only_read_on_another_alias(make_site, setup):
    site = make_site(**SETUPS[setup])
    execute(f"create function sell() returns void language sql as '{SELL}'")
    connection.close()

    def other():
        return connections["other"].cursor()

    def read(db) -> int:
        with db.cursor().copy("copy sale from stdin") as copy:
            copy.write_row([7])
        with other().copy("copy (select 1) to stdout", ()) as copy:
            assert [*copy.rows()] == [("1",)]
        assert not [*site.sales.using("other").filter(id__in=[1, 2]).iterator()]
        execute("select t.update, $$a; b$$ from (select 1 as update) t", "other")
        (cursor := other()).callproc("abs", [-2])
        return cursor.fetchone()[0]

    with pytest.raises(ConfigError, match="could happen twice"):
        once(lambda _: other().copy("copy sale from stdin"))
    with pytest.raises(ConfigError, match="could happen twice"):
        once(lambda _: other().copy(statement="copy sale from stdin"))
    with pytest.raises(Error, match="read-only"):
        once(lambda _: other().callproc("sell"))
    with pytest.raises(Error, match="read-only"):
        once(lambda _: execute("select sell()", "other"))
    assert (once(read), site.sold) == (2, 1)


def test_on_commit_runs_once_and_may_write_anywhere(make_site):
    site = make_site()
    for _ in range(2):
        once(lambda db: db.on_commit(partial(execute, SELL, "other")))
    assert site.sold == 1


ENDS = {
    "text": partial(execute, "commit"),
    "driver": lambda: connection.connection.commit(),
    "commit": transaction.commit,
    "rollback": transaction.rollback,
    "set_rollback": partial(transaction.set_rollback, True),
    "durable": transaction.atomic(durable=True)(lambda: None),
}


@Promise("sql-commits-once")
@pytest.mark.parametrize("end", ENDS)
def test_a_function_cannot_end_its_transaction(make_site, end):
    site = make_site()
    with pytest.raises(ConfigError, match="must not commit") as caught:
        once(lambda _: execute(SELL) or ENDS[end]())
    assert caught.value.may_pass is (
        end == "set_rollback"
    )  # as after a caught deadlock
    assert site.sold == 0


@Promise("sql-commits-once")
def test_a_commit_as_text_is_refused_on_sqlite(make_site, sqlite_url):
    site = make_site(ENGINE="django.db.backends.sqlite3", NAME=sqlite_url)
    execute("create table sale (id integer primary key)")
    with pytest.raises(ConfigError, match="must not commit"):
        once(lambda _: execute(SELL) or execute("commit"))
    with pytest.raises(ConfigError, match="must not commit"):
        once(lambda db: db.cursor().executescript(SELL))
    assert site.sales.count() == 0


def test_a_read_only_alias_is_refused(make_site, request):
    make_site(OPTIONS={"options": "-c default_transaction_read_only=on"})
    with pytest.raises(ConfigError, match="primary"):
        once(lambda _: None)
    with pytest.raises(ConfigError, match="primary"), transaction.atomic():
        post(Database("postgresql", request), 1)


@Promise("sql-commits-once")
def test_a_post_needs_the_transaction_of_its_own_alias(make_site, request):
    make_site()
    store = Database("postgresql", request)
    with pytest.raises(ConfigError, match="using='other'"), transaction.atomic():
        post(store, 1, connections["other"])
    with (
        pytest.raises(ConfigError, match=r"autocommit.*atomic\(\):"),
        transaction.atomic(),
    ):
        transaction.on_commit(partial(post, store, 2))
    with transaction.atomic("other", durable=True):
        post(store, 3, connections["other"])
    assert store.items() == [3]


@pytest.mark.parametrize("mode", [None, "deferred", "immediate"])
def test_a_post_on_sqlite_names_the_settings(make_site, request, caplog, mode):
    store, options = Database("sqlite", request), {"transaction_mode": mode}
    make_site(ENGINE="django.db.backends.sqlite3", NAME=store.url, OPTIONS=options)
    django_transactions._advise_once.cache_clear()
    with transaction.atomic():
        post(store, 1)
        post(store, 2)
    assert caplog.text.count("IMMEDIATE") == (mode != "immediate")
    transaction.set_autocommit(False)
    for item, end in ((-1, transaction.rollback), (3, transaction.commit)):
        with transaction.atomic(), transaction.atomic():
            post(store, item)
            post(store, item)
        end()
    assert (store.items(), connection.execute_wrappers) == ([1, 2, 3, 3], [])


def with_handler(function, program, run=asyncio.run):
    """Run `program(handle)` beside a node, whose handler awaits `function`."""

    class Worker(aio.GenServer):
        @call(concurrent=True)
        async def work(self, *args):
            return await function(*args)

    async def main():
        async with aio.create_cluster(**NODE, run_in="loop") as node:
            ref = await node.start("worker", Worker)
            return await program(partial(ref.call, Worker.work))

    return run(main())


@pytest.mark.parametrize("setup", [*SETUPS][:5])
def test_a_lost_connection_fails_one_handler_at_most(make_site, setup):
    site = make_site(**SETUPS[setup])
    assert asyncio.run(sync_to_async(site.works)())  # it is older than the node

    async def program(handle):
        assert await handle()
        site.cut()
        return [await handle(), await handle()]

    is_checked = setup not in {"manual", "persistent"}
    assert with_handler(sync_to_async(site.works), program) == [is_checked, True]
    connection.close_pool()
    site.wait_until_closed()


def test_the_threads_of_a_loop_reconnect_and_close(make_site):
    import uvloop

    site = make_site()

    async def program(handle):
        for _ in range(2):
            site.cut()
            assert all(await asyncio.gather(*(handle() for _ in range(5))))

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        with_handler(partial(asyncio.to_thread, site.works), program, runner.run)
        site.wait_until_closed()


@Promise("sql-commits-once")
@pytest.mark.parametrize("setup", ["defaults", "manual"])
def test_a_transaction_does_not_go_on_in_a_new_connection(make_site, setup):
    site = make_site(**SETUPS[setup])

    def lose():
        with (
            suppress(Error),
            ExitStack() if setup == "manual" else transaction.atomic(),
        ):
            site.sales.create()
            site.cut()
            worked = [site.works(), site.works()]
        return worked

    assert with_handler(sync_to_async(lose), lambda handle: handle()) == [False, False]


def test_another_handler_does_not_end_an_iterator(make_site):
    site, handles = make_site(), []
    execute("insert into sale select generate_series(1, 3)")

    async def count(is_outer):
        if is_outer:
            return [await handles[0](False) async for _ in site.sales.aiterator(1)]
        return await site.sales.acount()

    assert with_handler(count, lambda it: handles.append(it) or it(True)) == [3, 3, 3]


def test_a_busy_thread_holds_up_no_handler_and_no_shutdown(make_site, monkeypatch):
    monkeypatch.setattr(django_connections, "CLOSE_SECONDS", 0.1)
    site, has_begun, may_end, left = (
        make_site(),
        threading.Event(),
        threading.Event(),
        [],
    )

    @transaction.atomic
    def hold():
        has_begun.set()
        assert may_end.wait(60)
        site.sales.create()

    async def begin():
        if not left:
            left.append(asyncio.create_task(sync_to_async(hold)()))
        await asyncio.to_thread(has_begun.wait, 60)

    async def program(handle):
        await handle()
        await handle()

    with_handler(begin, program)
    may_end.set()
    site.wait_until_closed()
    assert site.sold == 1


def test_a_connection_that_only_the_program_uses_stays_open(make_site):
    site = make_site()
    with blocking.create_cluster(**NODE):
        assert site.works()
    assert connection.connection is not None


IN_THREADS = {
    "asgiref": (aio, lambda work: sync_to_async(work, thread_sensitive=False)()),
    "asyncio": (aio, asyncio.to_thread),
    "anyio": (aio, anyio.to_thread.run_sync),
    "trio": (clusterkit, trio.to_thread.run_sync),
}


@pytest.mark.parametrize(("base", "in_thread"), IN_THREADS.values(), ids=IN_THREADS)
def test_threads_return_their_connections_to_the_pool(make_site, base, in_thread):
    site = make_site(OPTIONS={"pool": {"min_size": 1, "max_size": 1, "timeout": 20}})
    together, worked = threading.Barrier(3, timeout=60), []

    def probe():
        together.wait()  # so each has a thread of its own
        worked.append(site.works())

    class Worker(base.GenServer):
        @call
        async def work(self):
            async with anyio.create_task_group() as group:
                for _ in range(3):
                    group.start_soon(in_thread, probe)

    with blocking.create_cluster(**NODE) as node:
        node.start("worker", Worker).within(60).call(Worker.work)
        assert [*worked, site.works()] == [True] * 4


def test_an_open_cursor_keeps_its_connection_out_of_the_pool(make_site):
    make_site(OPTIONS={"pool": {"min_size": 1, "max_size": 2, "timeout": 20}})

    class Worker(aio.GenServer):
        @call
        async def work(self) -> bool:
            cursor = await asyncio.to_thread(lambda: connection.cursor())
            return cursor.db.connection is cursor.cursor.connection

    with blocking.create_cluster(**NODE) as node:
        assert node.start("worker", Worker).within(60).call(Worker.work)


def test_steps_and_reminders_reconnect(make_site, sqlite_url):
    site, worked = make_site(), queue.Queue()

    async def probe() -> None:
        site.cut()
        worked.put(await sync_to_async(site.works)())

    class Report(aio.DurableEntity[int], kind="report"):
        @call
        async def begin(self) -> None:
            await probe()
            await self.remind("later", after=0)

        async def handle_reminder(self, reminder) -> None:
            await probe()
            await self.work.start()

        @task(durable=True)
        async def work(self, run: TaskRun) -> None:
            await run.step("first", probe)
            await run.step("second", probe)

    with blocking.create_cluster(**NODE, entities=[Report], store=sqlite_url) as node:
        node.entity(Report, "a").call(Report.begin)
        assert [worked.get(timeout=60) for _ in range(4)] == [True] * 4
    site.wait_until_closed()


@pytest.mark.parametrize("setup", ["defaults", "health checks"])
def test_blocking_jobs_and_hooks_reconnect(make_site, sqlite_url, setup):
    site, worked = make_site(**SETUPS[setup]), queue.Queue()

    def probe(*_):
        site.cut()
        worked.put(site.works())

    with blocking.create_cluster(**NODE, store=sqlite_url) as node:
        node.channels.join("news", probe)
        for name in "ab":
            node.once(name, probe).wait()
            node.channels.send("news", name)
            assert [worked.get(timeout=60) for _ in range(2)] == [True, True]
        if setup == "defaults":
            site.wait_until_closed()
    site.wait_until_closed()


def test_a_job_runs_while_django_has_no_settings(monkeypatch, sqlite_url):
    monkeypatch.setattr(conf, "settings", conf.LazySettings())
    monkeypatch.setattr("django.db.connections", ConnectionHandler())
    runs = []
    with blocking.create_cluster(**NODE, store=sqlite_url) as node:
        node.once("job", runs.append, attempts=1).wait()
    assert len(runs) == 1


def test_a_job_on_trio_reconnects(make_site, sqlite_url):
    site, worked = make_site(), []

    def probe():
        worked.append(site.works())
        site.cut()
        worked.extend([site.works(), site.works()])

    async def main():
        async with clusterkit.create_cluster(**NODE, store=sqlite_url) as node:
            await node.once("job", lambda _: trio.to_thread.run_sync(probe)).wait()

    trio.run(main)
    assert worked == [True, False, True]
    site.wait_until_closed()


def test_a_transaction_that_could_not_commit_does_not_begin(make_site):
    site = make_site()
    with transaction.atomic(), pytest.raises(RuntimeError, match="durable"):
        with django_transactions.own_transaction("default"):
            site.sales.create()
    assert site.sold == 0


@pytest.mark.parametrize("begin", ["atomic", "text", "manual"])
def test_a_read_on_another_alias_leaves_its_transaction_open(make_site, begin):
    make_site(AUTOCOMMIT=begin != "manual")

    def read(_) -> str:
        with transaction.atomic("other") if begin == "atomic" else ExitStack():
            if begin == "text":
                execute("begin", "other")
            execute("select set_config('app.tenant', 'acme', true)", "other")
            return (
                connections["other"].cursor().execute("show app.tenant").fetchone()[0]
            )

    assert once(read) == "acme"


def test_a_read_without_a_function_costs_another_alias_no_transaction(make_site):
    def read(_) -> str:
        cursor = connections["other"].cursor()
        return cursor.execute("show transaction_read_only").fetchone()[0]

    make_site()
    assert once(read) == "off"


def test_another_alias_on_sqlite_may_call_functions(make_site, sqlite_url):
    def read(_) -> int:
        return connections["other"].cursor().execute("select abs(-2)").fetchone()[0]

    make_site(ENGINE="django.db.backends.sqlite3", NAME=sqlite_url)
    assert once(read) == 2


def test_an_uncaught_error_of_the_orm_keeps_its_class(make_site):
    site = make_site()
    with pytest.raises(Error, match="out of range"):
        once(lambda _: site.sales.create(id=2**40))


def test_wrappers_of_the_app_see_only_the_sql_that_runs(make_site, request):
    def note(run, sql, *rest):
        verbs.append(sql.split()[0])
        return run(sql, *rest)

    store, verbs = Database("sqlite", request), []
    options = {"transaction_mode": "immediate"}
    make_site(ENGINE="django.db.backends.sqlite3", NAME=store.url, OPTIONS=options)
    with connection.execute_wrapper(note), connection.execute_wrapper(partial(note)):
        with pytest.raises(ConfigError, match="must not commit"):
            with django_transactions.own_transaction("default"):
                execute("commit")
        assert "commit" not in verbs
        for autocommit in (True, False):
            verbs.clear()
            transaction.set_autocommit(autocommit)
            with transaction.atomic(savepoint=False), transaction.atomic():
                post(store, 1)
            assert ("RELEASE" in verbs) is autocommit
        with transaction.atomic(savepoint=False):
            post(store, 2)
    assert connection.execute_wrappers == []
