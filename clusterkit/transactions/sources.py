"""Begins a transaction on an engine, a sessionmaker, a pool or Django's connection.

All libraries get one async interface. For a blocking library it never suspends, so a
thread runs the same code without an event loop.

A library is imported only after the application has passed one of its objects.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.errors import ConfigError
from clusterkit.transactions.django_transactions import DJANGO, own_transaction
from clusterkit.transactions.drivers import is_in_transaction, is_instance

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from contextlib import AbstractAsyncContextManager

_ASYNC: Final = "sqlalchemy.ext.asyncio"
_MAKERS: Final = ("sqlalchemy.orm.sessionmaker", f"{_ASYNC}.async_sessionmaker")
_ENGINES: Final = ("sqlalchemy.engine.Engine", f"{_ASYNC}.AsyncEngine")
_MARKER: Final = re.compile(r"\$(\d)")


class AppTransaction(NamedTuple):
    """An open transaction in the application's database.

    Attributes:
        db: The session or connection, which the application's function gets.
        engine: The kind of database, such as "postgresql" or "sqlite".
        fetch: Runs SQL with values, and returns the first column of its first row, or
            None. The markers are `$1`, `$2` and so on, each once and in this order.
    """

    db: Any
    engine: str
    fetch: Callable[..., Awaitable[Any]]


class Source(NamedTuple):
    """Where transactions come from.

    Attributes:
        begin: Returns a block that commits at its end, or rolls back after an error.
        is_blocking: Whether that block has to run in a thread.
    """

    begin: Callable[[], AbstractAsyncContextManager[AppTransaction]]
    is_blocking: bool


def source_of(db: Any) -> Source:
    """Return the source for an object of a library; raise a `ConfigError` for others."""
    if is_instance(db, *_MAKERS, *_ENGINES):
        is_maker = is_instance(db, *_MAKERS)  # either class can make async sessions
        is_async = hasattr(db.class_ if is_maker else db, "run_sync")
        if is_async or is_instance(db, f"{_ASYNC}.AsyncEngine"):
            return Source(partial(_async_sqlalchemy, db), is_blocking=False)
        return Source(partial(_sqlalchemy, db), is_blocking=True)
    if is_instance(db, "asyncpg.Pool"):
        return Source(partial(_asyncpg, db), is_blocking=False)
    if is_instance(db, "psycopg_pool.AsyncConnectionPool"):
        return Source(partial(_async_psycopg, db), is_blocking=False)
    if is_instance(db, "psycopg_pool.ConnectionPool"):
        return Source(partial(_psycopg, db), is_blocking=True)
    if is_instance(db, *DJANGO):
        return Source(partial(_django, db), is_blocking=True)
    raise ConfigError(
        f"ExactlyOnce begins its own transactions, and cannot with a {type(db).__name__}; "
        "pass an engine or sessionmaker of SQLAlchemy, a pool of asyncpg or psycopg, or "
        "django.db.connection"
    )


@asynccontextmanager
async def _async_sqlalchemy(source: Any) -> AsyncIterator[AppTransaction]:
    async with source.begin() as db:
        guard = await db.run_sync(_GuardedConnection)
        fetch = partial(db.run_sync, lambda _, *query: guard.fetch(*query))
        yield AppTransaction(db, guard.engine, fetch)
        guard.may_commit = True


@asynccontextmanager
async def _sqlalchemy(source: Any) -> AsyncIterator[AppTransaction]:
    async def fetch(sql: str, *values: object) -> Any:
        return guard.fetch(sql, *values)

    with source.begin() as db:
        guard = _GuardedConnection(db)
        yield AppTransaction(db, guard.engine, fetch)
        guard.may_commit = True


class _GuardedConnection:
    """The connection of SQLAlchemy behind `db`. It refuses to commit half of the work.

    The other libraries do that themselves inside their blocks.
    """

    def __init__(self, db: Any) -> None:
        from sqlalchemy import event, orm, text  # noqa: PLC0415 - see the module

        self._connection: Any = db.connection() if isinstance(db, orm.Session) else db
        self._text = text
        self.engine: str = self._connection.dialect.name
        self.may_commit = False
        event.listen(self._connection, "commit", self._on_commit)

    def fetch(self, sql: str, *values: object) -> Any:
        """Do as `AppTransaction.fetch` does; raise a `ConfigError` in autocommit mode."""
        if not self._connection.in_transaction():  # the function has rolled back
            return None
        named = {f"p{number + 1}": value for number, value in enumerate(values)}
        rows = self._connection.execute(self._text(_MARKER.sub(r":p\1", sql)), named)
        found = rows.scalar() if rows.returns_rows else None
        if values and not is_in_transaction(
            self._connection.connection.driver_connection
        ):
            raise ConfigError(
                "ExactlyOnce needs a transaction, but the connection is in autocommit "
                'mode; give it an engine without isolation_level="AUTOCOMMIT", and let '
                "the function send no COMMIT or ROLLBACK"
            )
        return found

    def _on_commit(self, connection: Any) -> None:
        if not self.may_commit:
            connection.connection.rollback()  # SQLAlchemy does not after a failed commit
            raise ConfigError(
                "a function that ExactlyOnce runs must not commit, so its SQL was rolled "
                "back; call flush() instead, or nothing"
            )


@asynccontextmanager
async def _asyncpg(pool: Any) -> AsyncIterator[AppTransaction]:
    async with pool.acquire() as db, db.transaction():
        yield AppTransaction(db, "postgresql", db.fetchval)


@asynccontextmanager
async def _async_psycopg(pool: Any) -> AsyncIterator[AppTransaction]:
    async def fetch(sql: str, *values: object) -> Any:
        cursor = await db.execute(_MARKER.sub("%s", sql), values)
        return _first(cursor.description and await cursor.fetchall())

    async with pool.connection() as db, db.transaction():
        yield AppTransaction(db, "postgresql", fetch)


@asynccontextmanager
async def _psycopg(pool: Any) -> AsyncIterator[AppTransaction]:
    with pool.connection() as db, db.transaction():
        yield AppTransaction(db, "postgresql", partial(_fetch_by_cursor, db))


@asynccontextmanager
async def _django(connection: Any) -> AsyncIterator[AppTransaction]:
    with own_transaction(connection.alias) as db:
        yield AppTransaction(db, db.vendor, partial(_fetch_by_cursor, db))


async def _fetch_by_cursor(db: Any, sql: str, *values: object) -> Any:
    with db.cursor() as cursor:
        cursor.execute(_MARKER.sub("%s", sql), values)
        return _first(cursor.description and cursor.fetchall())


def _first(rows: Sequence[Any] | None) -> Any:
    """Return the first value. An application may let its pool make rows as mappings."""
    if not rows:
        return None
    return next(iter(rows[0].values() if isinstance(rows[0], Mapping) else rows[0]))
