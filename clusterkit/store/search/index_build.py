"""Builds an index while nodes use the store.

SQLite builds an index in one transaction. PostgreSQL builds it concurrently, so that saves
go on. But an interrupted concurrent build leaves an invalid index, and two builds on one
table can deadlock. So only one host builds at a time, and that host first drops any invalid
index that an earlier build has left.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import StoreDown, StoreError, StoreReadOnly
from clusterkit.store.dialect import Dialect
from clusterkit.store.engine import Unavailable
from clusterkit.store.setup.preparation import add_view
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction
    from clusterkit.store.search.indexes import TableIndex

logger = logging.getLogger("clusterkit.store")

PAUSE: Final = 0.5
LONGEST_PAUSE: Final = 30.0
"""The pause before the second try of a build is at most `PAUSE` seconds. That bound
doubles with each further try, up to `LONGEST_PAUSE`."""

SQLITE_BUILD_ROWS: Final = 100_000
"""On SQLite, commits wait while an index is built. So `build_unless_blocking` does not
build an index there on a table with more rows than this."""

_MAY_BUILD: Final = """
select pg_has_role(relowner, 'usage') and has_schema_privilege(relnamespace, 'create')
from pg_class where oid = :table::regclass"""

# A running build is recognised by its lock on the table, even if its host has died.
# Autovacuum takes the same lock, but it yields to a build. So the query ignores backends
# without a user, which leaves autovacuum out. The inserted row reserves the build for two
# seconds, which gives the build time to take its lock. An advisory lock cannot do that,
# because no session could hold one behind a pooler.
_CLAIM_BUILD: Final = """
insert into ck_state (kind, key, version, stamp) select '_index', '', {wall}, :stamp
where not exists (select from pg_locks join pg_stat_activity using (pid)
  where relation = :table::regclass and datname = current_database()
  and mode = 'ShareUpdateExclusiveLock' and usesysid is not null)
on conflict (kind, key) do update set version = excluded.version, stamp = excluded.stamp
where ck_state.stamp = excluded.stamp or abs(excluded.version - ck_state.version) > 2000000
returning 1"""

_RELEASE_BUILD: Final = "delete from ck_state where kind = '_index' and stamp = :stamp"


async def build(index: TableIndex, database: Database) -> None:
    """Return once the store has a valid index. Wait through outages and other hosts' builds.

    Raises:
        StoreReadOnly: This user may not create it.
        StoreError: The store refuses it for another reason.

    Cancellation:
        The database may finish the build.
    """
    pause, stamp = PAUSE, database.rng.getrandbits(62)
    while True:
        with suppress(StoreDown):  # the database has logged it
            if (await database.request(index.is_valid, "read"))[0]:
                return
            try:
                if await _try_build(index, database, stamp):
                    return
            except Unavailable as error:
                name = str(index)
                log(
                    logger,
                    logging.WARNING,
                    "index_interrupted",
                    index=name,
                    error=error,
                )
        await trio.sleep(pause * database.rng.uniform(0.5, 1))
        pause = min(pause * 2, LONGEST_PAUSE)


async def build_or_warn(index: TableIndex, database: Database, cost: str) -> bool:
    """Return whether `build` has succeeded. If not, log the remedy and the `cost`.

    `cost` says what happens without the index.
    """
    try:
        await build(index, database)
    except StoreError as error:
        warn_not_built(index, database, cost, str(error))
        return False
    return True


async def build_unless_blocking(
    index: TableIndex, database: Database, cost: str
) -> bool:
    """Like `build_or_warn`, but only warn if the build would block commits for a long time."""
    try:
        if not await database.read_in_background(partial(_would_block, index)):
            return await build_or_warn(index, database, cost)
        reason = "commits would wait for the build"
    except StoreError as error:
        reason = str(error)
    warn_not_built(index, database, cost, reason)
    return False


def _would_block(index: TableIndex, transaction: Transaction) -> bool:
    if transaction.dialect.engine != "sqlite" or index.is_valid(transaction):
        return False
    beyond = f"select 1 from ck_{index.table} limit 1 offset :n"  # noqa: S608
    return bool(transaction.execute(beyond, n=SQLITE_BUILD_ROWS))


def warn_not_built(
    index: TableIndex, database: Database, cost: str, reason: str
) -> None:
    """Log what the lack of an index costs, and what an administrator should run."""
    at = database.location
    sql = Dialect(at.engine, at.prefix, at.schema).render(index.create(at.engine))
    text = (
        f"the index {index} is not built, so {cost}: {reason}; let an "
        f"administrator run `{sql}`"
    )
    log(logger, logging.WARNING, "index_not_built", error=text)


async def _try_build(index: TableIndex, database: Database, stamp: int) -> bool:
    """Return whether the index was built; False if another host is building."""
    began = trio.current_time()
    plan = await database.transact(partial(_claim, index, stamp))
    if plan is None:
        return False
    if plan:
        log(logger, logging.INFO, "index_building", index=str(index))
        await database.run_alone(partial(_run, plan))
    await database.transact(lambda t: t.execute(_RELEASE_BUILD, stamp=stamp))
    is_valid, _ = await database.request(index.is_valid, "read")
    if plan and is_valid:
        seconds = round(trio.current_time() - began, 1)
        log(logger, logging.INFO, "index_built", index=str(index), seconds=seconds)
    return bool(is_valid)


def _claim(index: TableIndex, stamp: int, transaction: Transaction) -> list[str] | None:
    """Return the statements that are left to run; None if another host is building."""
    dialect = transaction.dialect
    create, table = index.create(dialect.engine), dialect.qualified(index.table)
    if dialect.engine == "sqlite":
        return [] if index.is_valid(transaction) else [create]
    [(may_build,)] = transaction.execute(_MAY_BUILD, table=table)
    if not (may_build and (index.table != "state" or add_view(transaction))):
        raise StoreReadOnly(
            f"this user does not own {table}, or may not create in its schema"
        )
    if not transaction.execute(_CLAIM_BUILD, table=table, stamp=stamp):
        return None
    is_valid = index.is_valid(transaction)
    if is_valid is None:
        return [create]
    schema = '"{schema}".' * bool(dialect.schema)
    return (
        []
        if is_valid
        else [f"drop index concurrently if exists {schema}ck_{index.name}", create]
    )


def _run(statements: list[str], transaction: Transaction) -> None:
    for statement in statements:
        transaction.execute(statement)
