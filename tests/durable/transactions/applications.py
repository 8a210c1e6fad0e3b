"""An application on each supported library, behind one async interface.

Those on blocking libraries never suspend, so `Library.run` drives them without a loop.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the libraries run on it
import sqlite3
from contextlib import ExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

from clusterkit import aio, blocking


@dataclass
class Application:
    """`transaction` and `savepoint` return context managers of the library's kind."""

    db: Any
    transaction: Any
    savepoint: Any
    is_async: bool = False

    @asynccontextmanager
    async def begin(self, *, nested=False):
        manager = (self.savepoint if nested else self.transaction)()
        if self.is_async:
            async with manager:
                yield
        else:
            with manager:
                yield

    async def post(self, cls, key, handler, *args, **options):
        front = aio if self.is_async else blocking
        posted = front.using(self.db, **options).entity(cls, key).post(handler, *args)
        return await posted if self.is_async else posted


@dataclass
class Library:
    """`open(url, autocommit)` yields an `Application`; the URL has no prefix."""

    engine: str
    open: Any
    is_async: bool = False

    def run(self, coroutine):
        if self.is_async:
            return asyncio.run(coroutine)
        try:
            coroutine.send(None)  # Django refuses to run in a loop
        except StopIteration as stop:
            return stop.value
        raise AssertionError("it has suspended")


def alchemy_url(url, driver):
    if "sqlite" in driver:
        return f"sqlite+{driver}:///{url}"
    return url.replace("postgresql:", f"postgresql+{driver}:")


def alchemy_options(autocommit):
    return {"isolation_level": "AUTOCOMMIT"} if autocommit else {}


@asynccontextmanager
async def alchemy(driver, form, url, autocommit):
    from sqlalchemy import create_engine, orm

    engine = create_engine(alchemy_url(url, driver), **alchemy_options(autocommit))
    if form == "connection":
        db = engine.connect()
    else:
        sessions = orm.sessionmaker(engine)
        db = orm.scoped_session(sessions) if form == "scoped" else sessions()
    try:
        yield Application(db, db.begin, db.begin_nested)
    finally:
        db.close()
        engine.dispose()


@asynccontextmanager
async def async_alchemy(driver, form, url, autocommit):
    from sqlalchemy.ext import asyncio as sa

    options = alchemy_options(autocommit)
    engine = sa.create_async_engine(alchemy_url(url, driver), **options)
    db = sessions = sa.async_sessionmaker(engine)
    if form == "scoped":
        db = sa.async_scoped_session(sessions, asyncio.current_task)
    else:
        db = await engine.connect() if form == "connection" else sessions()
    try:
        yield Application(db, db.begin, db.begin_nested, is_async=True)
    finally:
        await db.close()
        await engine.dispose()


@asynccontextmanager
async def django(url, autocommit):
    from django import conf, db
    from django.apps import apps
    from django.db import transaction

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url}
    if url.startswith("postgresql:"):
        parts = urlsplit(url)
        database = {name.upper(): value for name, value in parse_qsl(parts.query)}
        database |= {"ENGINE": "django.db.backends.postgresql"}
        database |= {"NAME": parts.path[1:], "USER": parts.username}
    settings = conf.UserSettingsHolder(conf.global_settings)
    with (
        mock.patch.dict(vars(conf.settings), _wrapped=settings),
        mock.patch.object(apps, "ready", True),
    ):
        own = db.ConnectionHandler({"default": database})["default"]
        db.connections["default"] = own
        atomic = ExitStack if autocommit else transaction.atomic
        try:
            yield Application(db.connection, atomic, atomic)
        finally:
            own.close()
            del db.connections["default"]


@contextmanager
def savepoint(db):
    with closing(db.cursor()) as cursor:
        cursor.execute("savepoint part")
        try:
            yield
        except BaseException:
            cursor.execute("rollback to part")
            raise
        cursor.execute("release part")


@asynccontextmanager
async def plain_sqlite(url, autocommit):
    with closing(
        sqlite3.connect(url, isolation_level=None if autocommit else "")
    ) as db:
        yield Application(db, lambda: db, partial(savepoint, db))


@asynccontextmanager
async def plain_psycopg2(url, autocommit):
    import psycopg2

    with closing(psycopg2.connect(url)) as db:
        db.autocommit = True  # `with db` begins a transaction even so
        transaction = ExitStack if autocommit else lambda: db
        yield Application(db, transaction, partial(savepoint, db))


@asynccontextmanager
async def plain_psycopg(url, autocommit):
    import psycopg

    with psycopg.connect(url, autocommit=True) as db:
        yield Application(
            db, ExitStack if autocommit else db.transaction, db.transaction
        )


@asynccontextmanager
async def nothing():
    yield


@asynccontextmanager
async def async_psycopg(url, autocommit):
    import psycopg

    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as db:
        transaction = nothing if autocommit else db.transaction
        yield Application(db, transaction, db.transaction, is_async=True)


@asynccontextmanager
async def pooled_asyncpg(url, autocommit):
    import asyncpg

    async with asyncpg.create_pool(url, min_size=1) as pool, pool.acquire() as db:
        transaction = nothing if autocommit else db.transaction
        yield Application(db, transaction, db.transaction, is_async=True)


LIBRARIES = {
    "sqlite3": Library("sqlite", plain_sqlite),
    "psycopg2": Library("postgresql", plain_psycopg2),
    "psycopg": Library("postgresql", plain_psycopg),
    "async-psycopg": Library("postgresql", async_psycopg, is_async=True),
    "asyncpg": Library("postgresql", pooled_asyncpg, is_async=True),
    "django-sqlite": Library("sqlite", django),
    "django-postgresql": Library("postgresql", django),
}
for driver, form, is_async in (
    ("pysqlite", "session", False),
    ("psycopg", "connection", False),
    ("psycopg2", "scoped", False),
    ("aiosqlite", "connection", True),
    ("asyncpg", "session", True),
    ("psycopg", "scoped", True),
):
    LIBRARIES[f"alchemy-{'async-' * is_async}{form}-{driver}"] = Library(
        "sqlite" if "sqlite" in driver else "postgresql",
        partial(async_alchemy if is_async else alchemy, driver, form),
        is_async,
    )
