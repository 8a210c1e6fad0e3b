"""`OnceTable`: the rows of `ck_once`, by which an application's SQL takes effect once.

The row of an id commits in the same transaction as that SQL. Its insert comes first, so a
second run waits there until the first has committed or rolled back. A row without a result
counts as missing. The table is in the application's database, and is no part of a store.
"""

from __future__ import annotations

from contextlib import suppress
from contextvars import ContextVar
from itertools import count
from threading import Event
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.store.dialect import Dialect
from clusterkit.transactions.drivers import (
    NO_PRIVILEGE,
    WALL,
    is_missing_table,
    sqlstate_of,
)

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.transactions.sources import AppTransaction, Source

    Work = Callable[[AppTransaction], Awaitable[bytes]]

_run_ended: Final[ContextVar[Event | None]] = ContextVar("once_ended", default=None)
"""Tasks that the function starts inherit this, and may outlive its transaction."""

SWEEP_EVERY: Final = 100
SWEEP_ROWS: Final = 1000
"""The first use, and each hundredth after it, deletes up to this many expired rows."""

_CREATE: Final = (
    "create table if not exists ck_once (id {t} primary key, expires {i} not null, result {b})",
    "create index if not exists ck_once_expires on ck_once (expires)",
)
_GRANT: Final = "grant select, insert, update, delete on ck_once to USER"
_CREATION_LOCK: Final = f"select pg_advisory_xact_lock({int.from_bytes(b'ck_once')})"
_EXISTS: Final = "select 1 from pg_tables where schemaname = current_schema() and tablename = 'ck_once'"
_NO_RIGHT: Final = (NO_PRIVILEGE, "3F000")  # the second: the user can see no schema
_LOST_TABLE: Final = (
    "ExactlyOnce has created the table ck_once, but its next connection does not see it; "
    "give all connections the same database and search_path, and on SQLite use a file"
)
_ROLLED_BACK: Final = (
    "a function that ExactlyOnce runs must not roll back; raise an exception of your own "
    "instead, or use a savepoint"
)


def is_inside_once() -> bool:
    """Return whether the calling code belongs to an open transaction of `ExactlyOnce`."""
    ended = _run_ended.get()
    return ended is not None and not ended.is_set()


class _NoTable(Exception):
    """The database lacks `ck_once`."""


class OnceTable:
    """Runs work in transactions of a source, and keeps each result for `keep` seconds."""

    def __init__(self, source: Source, keep: float) -> None:
        self._source = source
        self._keep = round(keep * 1_000_000)
        self._uses = count()

    def __repr__(self) -> str:
        return f"<OnceTable keep={self._keep / 1_000_000:g}>"

    async def run(self, key: str, work: Work) -> bytes:
        """Return the stored result of an id, or else run `work` and store its result.

        Raises:
            ConfigError: The database is of another kind, its user lacks a right, or its
                connections do not share the table.
        """
        token = _run_ended.set(ended := Event())  # also for hooks of the last flush
        try:
            with suppress(_NoTable):
                return await self._run(key, work)
            await self._create()
            return await self._run(key, work)
        except _NoTable as missing:
            raise ConfigError(_LOST_TABLE, may_pass=True) from missing.__cause__
        finally:
            ended.set()
            _run_ended.reset(token)

    async def _run(self, key: str, work: Work) -> bytes:
        async with self._source.begin() as transaction:
            if (result := await self._claim(transaction, key)) is None:
                result = await work(transaction)
                store = "update ck_once set result = $1 where id = $2 returning 1"
                if not await transaction.fetch(store, result, key):
                    raise ConfigError(_ROLLED_BACK)
            if next(self._uses) % SWEEP_EVERY == 0:
                await _sweep(transaction)
        if result is None:  # the block has swallowed a `psycopg.Rollback`
            raise ConfigError(_ROLLED_BACK)
        return bytes(result)

    async def _claim(self, transaction: AppTransaction, key: str) -> Any:
        """Insert or renew the row of an id, which locks it. Return its result or None."""
        if transaction.engine not in WALL:
            raise ConfigError(
                f"ExactlyOnce does not support {transaction.engine}; use PostgreSQL or SQLite"
            )
        try:
            return await transaction.fetch(
                "insert into ck_once (id, expires) "  # noqa: S608 - of constants
                f"values ($1, {WALL[transaction.engine]} + $2) on conflict (id) "
                "do update set expires = excluded.expires returning result",
                key,
                self._keep,
            )
        except Exception as error:
            if is_missing_table(error, "ck_once"):
                raise _NoTable from error
            _explain(error, "use", _GRANT)
            raise

    async def _create(self) -> None:
        async with self._source.begin() as transaction:
            statements = [*map(Dialect(transaction.engine, "ck_").render, _CREATE)]
            if transaction.engine == "postgresql":
                # `if not exists` fails in a race.
                await transaction.fetch(_CREATION_LOCK)
                if await transaction.fetch(_EXISTS):
                    return  # `create index` would wait for all runs that have begun
            try:
                for statement in statements:
                    await transaction.fetch(statement)
            except Exception as error:
                _explain(error, "create", *statements, _GRANT)
                raise


async def _sweep(transaction: AppTransaction) -> None:
    """Delete expired rows. It waits for no lock, so it cannot cause a deadlock."""
    skip = "for update skip locked" if transaction.engine == "postgresql" else ""
    try:
        await transaction.fetch(
            "delete from ck_once where id in (select id from ck_once where expires < "  # noqa: S608 - of constants
            f"{WALL[transaction.engine]} order by expires limit {SWEEP_ROWS} {skip})"
        )
    except Exception as error:
        _explain(error, "delete from", _GRANT)
        raise


def _explain(error: Exception, verb: str, *remedy: str) -> None:
    """Raise a `ConfigError` if an error is about a missing right."""
    if sqlstate_of(error) in _NO_RIGHT:
        raise ConfigError(
            f"this database user may not {verb} the table ck_once, which ExactlyOnce "
            f"needs; let an administrator or a migration run `{'; '.join(remedy)}`",
            may_pass=True,
        ) from error
