"""A table of stock on a real database, and each library that sells from it."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import sqlite3
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from functools import partial, wraps
from unittest import mock

import pytest

from clusterkit import aio

SELL = "update stock set n = n - 1"


@dataclass
class Receipt:
    note: str


class Failed(Exception): ...


@asynccontextmanager
async def sqlalchemy(driver, form, url, **options):
    import sqlalchemy as sa
    from sqlalchemy import orm
    from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

    if "sqlite" in driver:
        url = f"sqlite+{driver}:///{url}"
    else:
        url = url.replace("postgresql:", f"postgresql+{driver}:")
    if form.startswith("async"):
        engine = create_async_engine(url, **options)
        db = async_sessionmaker(engine) if "maker" in form else engine
    else:
        engine = sa.create_engine(url, **options)
        db = orm.sessionmaker(engine) if "maker" in form else engine
    try:
        yield db, lambda db, sql: db.execute(sa.text(sql))
    finally:
        if disposing := engine.dispose():
            await disposing


@asynccontextmanager
async def asyncpg_pool(url):
    import asyncpg

    async with asyncpg.create_pool(url, min_size=0, max_size=5) as pool:
        yield pool, lambda db, sql: db.execute(sql)


@asynccontextmanager
async def psycopg_pool(url, *, is_async, autocommit):
    import psycopg_pool as pools
    from psycopg.rows import dict_row

    options = {"autocommit": True, "row_factory": dict_row} if autocommit else {}
    make = pools.AsyncConnectionPool if is_async else pools.ConnectionPool
    pool = make(url, min_size=0, max_size=5, open=False, kwargs=options)
    if is_async:
        async with pool:
            yield pool, lambda db, sql: db.execute(sql)
    else:
        with pool:
            yield pool, lambda db, sql: db.execute(sql)


@asynccontextmanager
async def django(url):
    from django import conf, db
    from django.apps import apps
    from psycopg.conninfo import conninfo_to_dict

    given = conninfo_to_dict(url)
    database = {name.upper(): value for name, value in given.items()}
    database |= {"ENGINE": "django.db.backends.postgresql", "NAME": given["dbname"]}
    database |= {"CONN_MAX_AGE": None}
    settings = conf.UserSettingsHolder(conf.global_settings)
    handler = db.ConnectionHandler({"default": database})
    with (
        mock.patch.dict(vars(conf.settings), _wrapped=settings),
        mock.patch.object(apps, "ready", True),
        mock.patch.dict(vars(db.connections), vars(handler), clear=True),
    ):
        yield db.connection, lambda db, sql: db.cursor().execute(sql)


LIBRARIES = {
    "async-maker-asyncpg": partial(sqlalchemy, "asyncpg", "async maker"),
    "async-engine-psycopg": partial(sqlalchemy, "psycopg", "async engine"),
    "async-maker-aiosqlite": partial(sqlalchemy, "aiosqlite", "async maker"),
    "maker-psycopg2": partial(sqlalchemy, "psycopg2", "maker"),
    "engine-psycopg": partial(sqlalchemy, "psycopg", "engine"),
    "engine-pysqlite": partial(sqlalchemy, "pysqlite", "engine"),
    "async-asyncpg": asyncpg_pool,
    "async-pool": partial(psycopg_pool, is_async=True, autocommit=False),
    "async-pool-autocommit": partial(psycopg_pool, is_async=True, autocommit=True),
    "pool": partial(psycopg_pool, is_async=False, autocommit=False),
    "pool-autocommit": partial(psycopg_pool, is_async=False, autocommit=True),
    "django": django,
}
SQLALCHEMY = [name for name in LIBRARIES if "maker" in name or "engine" in name]
POSTGRES = [name for name in LIBRARIES if "sqlite" not in name]
SHORT = ("async-maker-aiosqlite", "engine-pysqlite")


class Shop:
    """A table with a stock of 10, and a library that sells from it."""

    def __init__(self, library, request):
        self.library, self.runs = library, 0
        if "sqlite" in library:
            self.url = str(request.getfixturevalue("tmp_path") / "shop.db")
            self.connect = partial(sqlite3.connect, self.url, isolation_level=None)
        else:  # a user has the schema of its name
            server = request.getfixturevalue("postgres")
            self.user = user = server.fresh_name()
            server.execute(f"create user {user}; create schema {user}")
            server.execute(f"grant all on schema {user} to {user}")
            self.url, self.connect = server.url(user=user), server.connect
        self.sql("create table stock (n integer)", "insert into stock values (10)")
        if library in POSTGRES:
            self.sql(f"grant all on stock to {self.user}")

    def sql(self, *statements):
        with closing(self.connect()) as db:
            if self.library in POSTGRES:
                db.execute(f"set search_path = {self.user}")
            for statement in statements:
                cursor = db.execute(statement)
            return cursor.description and cursor.fetchall()

    @property
    def stock(self):
        return self.sql("select n from stock")[0][0]

    @asynccontextmanager
    async def open(self, **options):
        async with LIBRARIES[self.library](self.url, **options) as (self.db, self.run):
            yield aio.ExactlyOnce(self.db)

    def selling(self, then=lambda db: None):
        """Return a function of the library's kind that sells one item."""

        def sell(db, note="sold") -> Receipt:
            self.runs += 1
            self.run(db, SELL)
            then(db)
            return Receipt(note)

        async def sell_async(db, note="sold") -> Receipt:
            self.runs += 1
            await self.run(db, SELL)
            if waiting := then(db):
                await waiting
            return Receipt(note)

        return sell_async if self.library.startswith("async") else sell


def with_each(libraries):
    """Run an async test on asyncio, with a `Shop` for each library."""

    def decorate(test):
        @wraps(test)
        def run(shop):
            asyncio.run(test(shop))

        del run.__wrapped__
        return pytest.mark.parametrize("shop", libraries, indirect=True)(run)

    return decorate
