"""`store check`: tries out a node's start on a store, without leaving any new table behind."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from random import SystemRandom
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import StoreDown, StoreError, StoreReadOnly
from clusterkit.store.database import Database
from clusterkit.store.engine import real_engine
from clusterkit.store.setup import migrations, preparation, schema
from clusterkit.store.setup.risks import (
    ServerSettings,
    alembic_warnings,
    snapshot_warnings,
)

if TYPE_CHECKING:
    from clusterkit.store.engine import Engine, Transaction
    from clusterkit.store.location import StoreLocation

# `reserved_connections` exists only since PostgreSQL 16. A limit of -1 means no limit, so
# it becomes null, which `least` ignores. The limits of roles and databases do not apply to
# a superuser.
_CONNECTION_LIMIT: Final = """
select least(
    current_setting('max_connections')::int
    - current_setting('superuser_reserved_connections')::int
    - coalesce(current_setting('reserved_connections', true)::int, 0),
    case when not rolsuper then least(nullif(rolconnlimit, -1), nullif(datconnlimit, -1)) end
) from pg_roles, pg_database where rolname = session_user and datname = current_database()
"""


class _RollBack(Exception):
    """Rolls back a transaction that has created tables only to see whether it can."""


def check_offline(location: StoreLocation) -> None:
    """Check the driver, the URL and a SQLite file's permissions, without connecting.

    Raises:
        ConfigError: The driver is missing, or refuses the URL.
        StoreError: This user cannot write the file.
    """
    real_engine(location, 1.0)
    if location.engine != "sqlite":
        return
    file = Path(os.path.realpath(location.target))
    try:
        if not file.parent.is_dir():
            raise StoreError(f"the store {file} has no folder; create {file.parent}")
        if file.exists() and not file.is_file():
            raise StoreError(f"the store {file} is not a file; give the path of a file")
    except OSError as error:
        raise StoreError(f"the store {file}: {error.strerror}") from error
    for path in (file.parent, file):
        if path.exists() and not os.access(path, os.W_OK):
            raise StoreReadOnly(
                f"the store {file} is read-only; let this user write to {path}"
            )


async def check(location: StoreLocation, timeout: float) -> dict[str, Any]:
    """Return `store`, `format`, `id`, `durable`, `migration`, `warnings` and `connections`.

    `format`, `id` and `migration` are None if the store has no tables yet. `connections` is
    None on SQLite. `durable` is the format version of the tables of durable entities, if
    the store has those tables.

    Raises:
        ConfigError, StoreError: A node could not start with this store.
    """
    check_offline(location)
    found: dict[str, Any] = {
        "store": str(location),
        "format": None,
        "id": None,
        "durable": None,
        "migration": None,
        "warnings": alembic_warnings(),
        "connections": None,
    }
    if location.engine == "sqlite" and not Path(location.target).exists():  # noqa: ASYNC240
        return found

    def examine(transaction: Transaction) -> str:
        existed = preparation.exists(transaction)
        store_id = preparation.prepare(transaction, str(location))
        if not existed:
            raise _RollBack
        return store_id

    engine = real_engine(location, timeout)
    database = Database(engine, location, timeout, SystemRandom())
    try:
        if location.engine == "postgresql":
            found["warnings"] += await database.read_in_background(
                lambda t: ServerSettings.read(t).warnings() + snapshot_warnings(t)
            )
            found["connections"] = await _read_connection_limits(database, engine)
        with suppress(_RollBack):
            found |= {"id": await database.transact(examine), "format": schema.FORMAT}
            found["durable"] = await database.transact(
                partial(preparation.format_of, schema.DURABLE)
            )
            [(found["migration"],)] = await database.read(migrations.NUMBER)
            found["warnings"] += await _durable_warnings(database)
        return found
    finally:
        await database.aclose()


async def _durable_warnings(database: Database) -> list[str]:
    """Return warnings if a host of durable entities, tasks or logs could not start.

    They are only warnings, because nodes without those features can still use the store.
    """

    def examine(addition: schema.Addition, transaction: Transaction) -> None:
        preparation.prepare_addition(
            addition, transaction, str(database.location), dry_run=True
        )
        raise _RollBack

    for addition in schema.ADDITIONS:
        try:
            with suppress(_RollBack):
                await database.transact(partial(examine, addition))
        except StoreDown:
            raise
        except StoreError as error:
            if addition.is_optional:
                return [f"{addition.users} would not work: {error}"]
            return [f"a host of {addition.users} could not start: {error}"]
    return []


async def _read_connection_limits(database: Database, engine: Engine) -> dict[str, Any]:
    """Return the server's connection limit, and how many nodes fit within it.

    Behind a pooler the number of nodes is None, because a pooler does not tell its clients
    its own limit.
    """
    from clusterkit.store.postgres import MOST_CONNECTIONS, PostgresEngine  # noqa: PLC0415

    [(limit,)] = await database.read(_CONNECTION_LIMIT)
    is_pooled = isinstance(engine, PostgresEngine) and engine.is_pooled
    per_node = {"idle": 1, "busy": MOST_CONNECTIONS}
    nodes = None if is_pooled else {state: limit // n for state, n in per_node.items()}
    return {"pooler": is_pooled, "limit": limit, "per_node": per_node, "nodes": nodes}
