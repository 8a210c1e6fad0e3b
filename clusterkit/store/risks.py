"""Finds what can lose a store's data: settings of PostgreSQL, and an old Alembic.

`store check` reports all of them. A node logs those that come about without a choice: a
standby is asynchronous by default, and an app may have had its Alembic for years.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from importlib import metadata
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import StoreError
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.store")

CHECK_AGAIN: Final = 60.0
"""Seconds between two checks for a standby, which may connect at any time."""

# Backups and logical replication stream the log, too. The latter has a `datname`. The name
# tells a backup, since a user without rights does not see `state`.
_IS_ASYNCHRONOUS: Final = (
    "exists (select from pg_stat_activity where pid in (select pid from pg_stat_replication) "
    "and datname is null and application_name not in ('pg_basebackup', 'pg_receivewal')) and "
    "(current_setting('synchronous_standby_names') = '' or "
    "current_setting('synchronous_commit') = 'local')"
)

RISKS: Final = {
    "current_setting('fsync') = 'off'": "fsync is off: a power cut can destroy the data",
    "current_setting('synchronous_commit') = 'off'": (
        "synchronous_commit is off: a crash of the server loses acknowledged saves"
    ),
    _IS_ASYNCHRONOUS: (
        "the replicas are asynchronous: a failover loses acknowledged saves and locks; "
        "set synchronous_standby_names"
    ),
    (
        "not exists (select from pg_stat_replication) and "
        "current_setting('synchronous_standby_names') <> '' and "
        "current_setting('synchronous_commit') not in ('local', 'off')"
    ): "no standby is connected, so writes wait; see synchronous_standby_names",
}
"""Conditions in PostgreSQL's SQL, each with its warning."""


def alembic_warnings() -> list[str]:
    """Return a warning if the installed Alembic cannot load clusterkit's plugin."""
    with suppress(metadata.PackageNotFoundError):
        version = metadata.version("alembic") or ""  # a damaged install has none
        if [] < [*map(int, re.findall(r"\d+", version))] < [1, 18]:
            warning = (
                f"Alembic {version} loads no plugins, so in the store's database its "
                "--autogenerate drops the store; install alembic>=1.18, or leave the "
                "store's tables out with include_name"
            )
            return [warning]
    return []


async def log_risks(database: Database) -> None:
    """Log an old Alembic now, and an asynchronous standby when there first is one."""
    if database.path or database.may_have_standby:  # not in a simulation
        for warning in alembic_warnings():
            log(logger, logging.WARNING, "alembic_too_old", remedy=warning)
    if database.may_have_standby and not await _report_standby(database):
        database.spawn(_watch_standby, database)


async def _watch_standby(database: Database) -> None:
    """Check only while the node uses its store, so that an idle server can pause."""
    while True:
        last = database.answered_at
        await trio.sleep(CHECK_AGAIN)
        if database.answered_at > last and await _report_standby(database):
            return


async def _report_standby(database: Database) -> bool:
    """Log an asynchronous standby; return whether there is one."""
    with suppress(StoreError):  # an outage is logged, and a server may hide the view
        [(is_found,)], _ = await database.request(
            lambda t: t.execute(f"select {_IS_ASYNCHRONOUS}"),
            "read",
            needs_standby=False,
        )
        if is_found:
            fields = {
                "store": str(database.location),
                "remedy": RISKS[_IS_ASYNCHRONOUS],
            }
            log(logger, logging.WARNING, "standby_asynchronous", **fields)
            return True
    return False
