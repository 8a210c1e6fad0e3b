"""SQLAlchemy's sessions with replicas, binds, shards, savepoints and outer transactions."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
from contextlib import suppress
from contextvars import Context
from functools import partial
from unittest import mock

import pytest
import sqlalchemy as sa
from sqlalchemy import events, orm
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.ext.horizontal_shard import ShardedSession
from sqlalchemy.util import await_only, greenlet_spawn

from clusterkit import aio, blocking
from clusterkit.errors import ConfigError
from clusterkit.store.dialect import Dialect
from clusterkit.store.setup import schema
from tests.durable.transactions.applications import alchemy_url
from tests.durable.transactions.databases import Basket, Undone
from tests.promises import Promise
from tests.store.postgres import Postgres

POSTGRES = ("psycopg", "psycopg2", "asyncpg")
DRIVERS = ("pysqlite", "aiosqlite", *POSTGRES)


class Base(orm.DeclarativeBase): ...


class Bill(Base):
    __tablename__ = "bill"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class Note(Base):
    __tablename__ = "note"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


@pytest.fixture(scope="module")
def server(postgres_server):
    with Postgres(postgres_server.programs) as server:
        server.execute("alter system set max_prepared_transactions = 4")
        server.stop()
        server.start()
        yield server


class App:
    """Two engines, each with its own tables. It runs in a greenlet, for the async drivers."""

    def __init__(self, driver, request):
        self.is_async = driver in {"aiosqlite", "asyncpg"}
        self.main, self.other = (self._engine(driver, request, n) for n in "ab")

    def _engine(self, driver, request, name):
        url = request.getfixturevalue("tmp_path") / name
        if driver in POSTGRES:
            server = request.getfixturevalue("server")
            user = server.fresh_name()
            server.execute(f"create user {user}; create schema authorization {user}")
            url = server.url(user=user)
        url = alchemy_url(url, driver)
        engine = (
            create_async_engine(url).sync_engine
            if self.is_async
            else sa.create_engine(url)
        )
        dialect = Dialect(engine.name, "ck_")
        [posts] = [
            s
            for s in schema.DURABLE.create.split(";\n")
            if "table" in s and "ck_post (" in s
        ]
        with engine.begin() as db:
            db.exec_driver_sql(dialect.render(posts))
            Base.metadata.create_all(db)
        return engine

    def routing(self, is_write=lambda db, clause: db._flushing):
        def get_bind(db, mapper=None, clause=None, bind=None):
            return bind or (self.main if is_write(db, clause) else self.other)

        return orm.sessionmaker(
            class_=type("Routing", (orm.Session,), {"get_bind": get_bind})
        )

    def start(self, sessions, function, key="a"):
        def run(db) -> None:
            function(db)

        async def run_async(db) -> None:
            await db.run_sync(function)

        if self.is_async:
            sessions = async_sessionmaker(
                sync_session_class=partial(ignoring_options, sessions)
            )
        return aio.ExactlyOnce(sessions)(key, run_async if self.is_async else run)

    def once(self, *arguments):
        await_only(self.start(*arguments))

    def post(self, sessions, function):
        with sessions.begin() as db:
            post(db)
            function(db)

    def count(self, table):
        with self.main.connect() as main, self.other.connect() as other:
            return [
                db.scalar(sa.text(f"select count(*) from {table}"))
                for db in (main, other)
            ]


def ignoring_options(sessions, **_):
    return sessions()


def with_each(drivers):
    def decorate(test):
        def in_greenlet(driver, request):
            app = App(driver, request)
            try:
                test(app)
            finally:
                app.main.dispose()
                app.other.dispose()

        def run(driver, request):
            asyncio.run(greenlet_spawn(in_greenlet, driver, request))

        return pytest.mark.parametrize("driver", drivers)(run)

    return decorate


def post(db):
    blocking.using(db).entity(Basket, "k").post(Basket.add, 1)


def bill(db):
    db.add(Bill())
    post(db)


def bill_and(then):
    return lambda db: (bill(db), then(db))


def sending(sql):
    return lambda db: db.execute(sa.text(sql)).close()


def fail(_):
    raise Undone


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_the_id_and_the_post_go_where_the_writes_go(app):
    def read_and_bill(db):
        with db.begin_nested():
            assert (
                db.scalar(
                    sa.text(
                        "/* x */ with a as (select 'update') select count(*) from bill"
                    )
                )
                == 0
            )
        bill(db)

    for _ in range(2):
        app.once(app.routing(), read_and_bill)
    app.once(orm.sessionmaker(app.main), fail)
    app.post(app.routing(), read_and_bill)
    app.post(app.routing(lambda _, clause: isinstance(clause, sa.Update)), post)
    assert (app.count("bill"), app.count("ck_post")) == ([2, 0], [5, 0])


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_a_write_on_a_second_connection_is_refused(app):
    autocommit = app.other.execution_options(isolation_level="AUTOCOMMIT")
    bound = orm.sessionmaker(app.main, binds={Note: autocommit})
    for use in (app.once, app.post):
        for sessions, write in (
            (bound, lambda db: db.add(Note())),
            (bound, lambda db: db.execute(sa.insert(Note))),
            (app.routing(), sending("-- select\ninsert into note values (1)")),
            (
                app.routing(),
                sending("with a as (select 1) insert into note values (1)"),
            ),
        ):
            with pytest.raises(ConfigError, match="write on a second connection"):
                use(sessions, bill_and(write))
    assert app.count("bill") == app.count("note") == app.count("ck_post") == [0, 0]


@Promise("sql-commits-once")
@with_each(POSTGRES)
def test_a_select_cannot_write_on_a_second_connection(app):
    with pytest.raises(sa.exc.DBAPIError, match="read-only"):
        app.once(app.routing(), sending("select nextval('note_id_seq')"))


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_a_post_refuses_an_earlier_connection_and_guards_one_transaction(app):
    with orm.Session(app.main, binds={Note: app.other}) as db:
        for _ in range(2):
            bill(db)
            db.commit()
        assert len(db.dispatch.after_begin) == 1
        db.add(Note())
        db.flush()
        with pytest.raises(ConfigError, match="holds a second connection"):
            post(db)
        post(db.connection(bind_arguments={"bind": app.main}))
        db.commit()
    assert (app.count("note"), app.count("ck_post")) == ([0, 1], [3, 0])


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_binds_and_shards_work_if_they_lead_to_one_database(app):
    app.once(orm.sessionmaker(binds={Base: app.main}), bill)
    sharded = orm.sessionmaker(
        class_=ShardedSession,
        shards={"main": app.main, "other": app.other},
        shard_chooser=lambda *_, **__: "main",
        identity_chooser=fail,
        execute_chooser=fail,
    )
    for sessions in (
        sharded,
        orm.sessionmaker(binds={Bill: app.main, Note: app.other}),
    ):
        for use in (app.once, app.post):
            with pytest.raises(ConfigError, match="names no database"):
                use(sessions, bill)
        with sessions.begin() as db:
            bill(db)
    assert app.count("bill") == app.count("ck_post") == [3, 0]


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_a_post_in_a_first_savepoint_ends_with_the_transaction(app):
    for db in (orm.Session(app.main), app.main.connect()):
        with db:
            for end in (db.rollback, db.commit):
                with db.begin_nested(), db.begin_nested():
                    post(db)
                with suppress(Undone), db.begin_nested():
                    post(db)
                    raise Undone
                end()
    assert app.count("ck_post") == [2, 0]


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_autocommit_is_refused_before_the_flush(app):
    engine = app.main.execution_options(isolation_level="AUTOCOMMIT")
    with orm.Session(engine) as db, pytest.raises(ConfigError, match="autocommit"):
        bill(db)
    assert app.count("bill") == [0, 0]


@with_each(["pysqlite"])
def test_the_guards_work_where_an_old_release_rejects_their_target(app):
    sessions = orm.sessionmaker(app.main.execution_options(logging_token="a"))
    with mock.patch.object(events.ConnectionEvents, "_accept_with", return_value=None):
        with pytest.raises(ConfigError, match="must not commit"):
            app.once(sessions, bill_and(sending("commit")))
        app.once(sessions, bill)
    assert app.count("bill") == [1, 0]


@Promise("sql-commits-once")
@with_each(["psycopg", "psycopg2"])
def test_two_phases_commit_two_databases_but_not_for_the_function(app):
    sessions = orm.sessionmaker(app.main, binds={Note: app.other}, twophase=True)
    for end in (orm.Session.commit, orm.Session.prepare):
        with pytest.raises(ConfigError, match="must not commit"):
            app.once(sessions, bill_and(end))
    for use in (app.once, app.once, app.post):
        use(sessions, bill_and(lambda db: db.add(Note())))
    assert (app.count("bill"), app.count("note")) == ([2, 0], [0, 2])
    assert app.count("pg_prepared_xacts") == [0, 0]


@with_each(DRIVERS)
def test_a_bound_connection_serves_one_run_after_the_other(app):
    def overlap(_):
        second = app.start(sessions, bill, "b")
        if app.is_async:
            await_only(asyncio.create_task(second, context=Context()))
        else:
            Context().run(asyncio.run, second)

    with app.main.connect() as connection:
        sessions = orm.sessionmaker(connection)
        with pytest.raises(
            ConfigError, match="bind the sessionmaker to an engine"
        ) as caught:
            app.once(sessions, bill_and(overlap))
        assert caught.value.may_pass
        app.once(sessions, bill)
    assert app.count("bill") == [1, 0]


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_a_run_leaves_an_outer_transaction_to_its_owner(app):
    with app.main.connect() as connection:
        sessions = orm.sessionmaker(connection)
        for end in (connection.rollback, connection.commit):
            connection.begin()
            app.once(sessions, bill)
            for wrong in (orm.Session.commit, orm.Session.rollback):
                with pytest.raises(ConfigError, match="must not"):
                    app.once(sessions, bill_and(wrong), "b")
            assert app.count("bill") == [0, 0]
            end()
    assert app.count("bill") == app.count("ck_post") == [1, 0]


@Promise("sql-commits-once")
@with_each(DRIVERS)
def test_a_session_with_full_control_commits_the_outer_transaction(app):
    with app.main.connect() as connection:
        sessions = orm.sessionmaker(connection, join_transaction_mode="control_fully")
        connection.begin()
        app.once(sessions, bill)
        assert not connection.in_transaction()
    assert app.count("bill") == app.count("ck_post") == [1, 0]


@with_each(["pysqlite", "psycopg"])
def test_a_savepoint_is_released_wherever_that_commits_nothing(app):
    with app.main.begin() as db:
        post(db)
        sent = []
        sa.event.listen(db, "after_cursor_execute", lambda *a: sent.append(a[2]))
        db.begin_nested().commit()
        assert sent[-1].startswith("RELEASE")
        with db.begin_nested():
            post(db)
        assert sent[-1].startswith("RELEASE") is (app.main.name != "sqlite")


@Promise("sql-commits-once")
@with_each(["pysqlite"])
def test_a_session_in_autocommit_is_flushed_once_it_has_sent_begin(app):
    with orm.Session(app.main.execution_options(isolation_level="AUTOCOMMIT")) as db:
        sending("begin")(db)
        bill(db)
        assert not db.new
        sending("commit")(db)
    assert app.count("bill") == app.count("ck_post") == [1, 0]
