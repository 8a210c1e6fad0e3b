"""Runs a statement in the transaction of an application, whichever library has begun it.

Each library leads to the connection of a *driver*: sqlite3, aiosqlite, psycopg, psycopg2
or asyncpg. Only that connection knows whether a transaction is open. Most libraries begin
one at the first write. So if none is open, a statement that writes no row runs first. If
none is open after that either, the connection is in autocommit mode.

Classes are looked up in `sys.modules`, so this module imports no library.
"""

from __future__ import annotations

import sys
from contextlib import closing, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

from clusterkit.errors import ConfigError
from clusterkit.transactions.django_transactions import DJANGO, prepare_post
from clusterkit.transactions.sqlalchemy_transactions import (
    connection_for_post,
    flush,
    keep_savepoints,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from contextlib import AbstractContextManager

_SESSION: Final = "sqlalchemy.orm.Session"
_SCOPED: Final = "sqlalchemy.orm.scoped_session"
_ASYNC_SCOPED: Final = "sqlalchemy.ext.asyncio.async_scoped_session"
_ALCHEMY: Final = (_SESSION, _SCOPED, "sqlalchemy.engine.Connection")
_ASYNC_ALCHEMY: Final = (
    "sqlalchemy.ext.asyncio.AsyncSession",
    "sqlalchemy.ext.asyncio.AsyncConnection",
    _ASYNC_SCOPED,
)
_SQLITE: Final = ("sqlite3.Connection", "aiosqlite.Connection")
_ASYNCPG: Final = "asyncpg.Connection"
_ASYNC_PSYCOPG: Final = "psycopg.AsyncConnection"
_PSYCOPG: Final = ("psycopg.Connection", "psycopg2.extensions.connection")

_BLOCKING: Final = (*_ALCHEMY, *DJANGO, *_PSYCOPG, "sqlite3.Connection")
_ASYNC: Final = (*_ASYNC_ALCHEMY, _ASYNCPG, _ASYNC_PSYCOPG)

NO_PRIVILEGE: Final = "42501"
READ_ONLY: Final = "25006"
_UNDEFINED_TABLE: Final = "42P01"
"""PostgreSQL's codes for these errors."""

WALL: Final = {
    "postgresql": "cast(extract(epoch from statement_timestamp()) * 1000000 as bigint)",
    "sqlite": "cast((julianday('now') - 2440587.5) * 86400000000 as integer)",
}
"""SQL for the database's time, in microseconds since 1970. Unlike a node's `{wall}`, it
needs no function of ours on SQLite, and lets a search use an index on PostgreSQL."""


class TransactionalWrite(Protocol):
    """A write that must be part of a transaction. `engine` is "sqlite" or "postgresql"."""

    values: Sequence[object]

    def sql(self, engine: str, markers: Sequence[str]) -> str:
        """Return its text, with one marker for each of the `values`."""

    def empty_sql(self, engine: str) -> str:
        """Return a text without markers that needs the same rights, and writes no row."""

    def explaining(self, engine: str) -> AbstractContextManager[None]:
        """Return a context that replaces the driver's errors if it knows their remedy."""


def is_instance(value: object, *classes: str) -> bool:
    """Return whether a value has one of the classes, each named as `module.Class`."""
    for path in classes:
        module, _, name = path.rpartition(".")
        if isinstance(value, getattr(sys.modules.get(module), name, ())):
            return True
    return False


def check_connection(db: object, *, is_async: bool) -> None:
    """Raise a `ConfigError` unless `execute_async`, or else `execute`, takes `db`."""
    if is_instance(db, *(_ASYNC if is_async else _BLOCKING)):
        return
    name = f"{type(db).__module__}.{type(db).__qualname__}"
    if is_instance(db, *_ASYNC):
        raise ConfigError(f"a {name} is async; use aio.using(db), and await the post")
    if is_instance(db, *_BLOCKING):
        raise ConfigError(f"a {name} blocks; use blocking.using(db), without await")
    raise ConfigError(
        f"using() needs what holds your transaction, not a {name}; pass a Session or "
        "Connection of SQLAlchemy, django.db.connection, or a connection of asyncpg, "
        "psycopg, psycopg2 or sqlite3"
    )


def execute(db: Any, statement: TransactionalWrite) -> None:
    """Run a statement in the transaction of a blocking session or connection.

    A session first writes its pending objects, so it takes their locks first.

    Raises:
        ConfigError: The connection is in autocommit mode, or has an unknown driver. Or
            the session has no single connection for writes.
    """
    if is_instance(db, _SCOPED):
        db = db()
    if is_instance(db, _SESSION):
        session, db = db, connection_for_post(db)
        is_open = partial(is_in_transaction, db.connection.driver_connection)
        if not db._is_autocommit_isolation() or is_open():  # noqa: SLF001 - no public way
            flush(session)  # in autocommit, this would write before the refusal
    run: Callable[..., object] = partial(_run_on_cursor, db)
    if is_instance(db, *_ALCHEMY):
        if not db.in_transaction():
            db.begin()  # as its first statement would; a listener may send BEGIN
        keep_savepoints(db)
        driver, run = db.connection.driver_connection, db.exec_driver_sql
        remedy = 'use a connection without isolation_level="AUTOCOMMIT"'
    elif is_instance(db, *DJANGO):
        driver, remedy = prepare_post(db)
    else:
        driver, remedy = db, "turn autocommit off, or begin a transaction first"
    engine = _engine_of(driver)
    markers = _markers(db if is_instance(db, *DJANGO) else driver, statement)
    synced = _pipeline(driver, "psycopg.Connection")
    with synced(), statement.explaining(engine):
        if not is_in_transaction(driver):
            with synced():
                run(statement.empty_sql(engine))
        _require_transaction(driver, remedy)
        with synced():
            run(statement.sql(engine, markers), tuple(statement.values))


async def execute_async(db: Any, statement: TransactionalWrite) -> None:
    """Run a statement in the transaction of an async session or connection; see `execute`."""
    if is_instance(db, *_ASYNC_ALCHEMY):
        db = db() if is_instance(db, _ASYNC_SCOPED) else db
        await db.run_sync(execute, statement)
        return
    run: Callable[..., Awaitable[object]] = db.execute
    engine = _engine_of(db)
    values = statement.values if is_instance(db, _ASYNCPG) else [statement.values]
    synced = _pipeline(db, _ASYNC_PSYCOPG)
    async with synced():
        with statement.explaining(engine):
            if not is_in_transaction(db):
                async with synced():
                    await run(statement.empty_sql(engine))
            _require_transaction(
                db, "post inside `async with connection.transaction():`"
            )
            async with synced():
                await run(statement.sql(engine, _markers(db, statement)), *values)


def _pipeline(driver: Any, cls: str) -> Any:
    """Return a factory of blocks that sync an open pipeline at their start and end.

    Until then, psycopg knows neither the errors nor whether a transaction is open.
    """
    is_open = is_instance(driver, cls) and driver.pgconn.pipeline_status
    return driver.pipeline if is_open else nullcontext


def has_raw_cursors(connection: object) -> bool:
    """Return whether this is a connection of psycopg that takes `$1` in place of `%s`."""
    bases = getattr(getattr(connection, "cursor_factory", None), "__mro__", ())
    return any(base.__name__ in {"RawCursor", "AsyncRawCursor"} for base in bases)


def sqlstate_of(error: BaseException) -> str | None:
    """Return PostgreSQL's code for an error, also if a library has wrapped the error."""
    code = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return code or (sqlstate_of(error.__cause__) if error.__cause__ else None)


def is_missing_table(error: BaseException, table: str) -> bool:
    """Return whether a statement on a table has failed because the database lacks it."""
    on_sqlite = f"no such table: {table}" in str(error)
    return on_sqlite or sqlstate_of(error) == _UNDEFINED_TABLE


def _run_on_cursor(db: Any, *arguments: object) -> None:
    with closing(db.cursor()) as cursor:
        cursor.execute(*arguments)


def _engine_of(driver: object) -> str:
    if is_instance(driver, *_SQLITE):
        return "sqlite"
    if is_instance(driver, *_PSYCOPG, _ASYNC_PSYCOPG, _ASYNCPG):
        return "postgresql"
    raise ConfigError(
        f"using() does not support the driver {type(driver).__module__}; connect to the "
        "store's database with asyncpg, psycopg, psycopg2, sqlite3 or aiosqlite"
    )


def _markers(connection: object, statement: TransactionalWrite) -> list[str]:
    count = len(statement.values)
    if is_instance(connection, _ASYNCPG) or has_raw_cursors(connection):
        return [f"${number + 1}" for number in range(count)]
    return ["?" if is_instance(connection, *_SQLITE) else "%s"] * count


def is_in_transaction(driver: Any) -> bool:
    """Return whether the connection of a driver has an open transaction."""
    if is_instance(driver, *_SQLITE):
        return bool(driver.in_transaction)
    if is_instance(driver, _ASYNCPG):
        return bool(driver.is_in_transaction())
    return bool(driver.info.transaction_status)  # libpq's 0 means idle


def _require_transaction(driver: object, remedy: str) -> None:
    if not is_in_transaction(driver):
        raise ConfigError(
            "the connection is in autocommit mode, so the post would commit apart from "
            f"your other statements; {remedy}"
        )
