"""Finds what can lose a store's data: settings of PostgreSQL, and an old Alembic.

`store check` reports all of these risks, and also an old snapshot that holds up the vacuum.
A running node logs only the settings under which a failover can lose commits. If the old
Alembic manages the store's database, `preparation.prepare` refuses the store.

An old Alembic manages the database if its table of versions is there, in any schema, and
even under another name. Without that table, `store check` only warns.

An old snapshot slows commits, because each commit has to skip the old versions of its row,
which vacuum cannot remove yet. Each poll likewise skips the rows that were deleted since
the snapshot began.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from functools import cache
from importlib import metadata
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.errors import StoreError
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.store")

CHECK_AGAIN: Final = 60.0
"""Seconds between two checks for a standby, which may connect at any time."""

OLD_SECONDS: Final = 60
OLD_TRANSACTIONS: Final = 100_000
"""A snapshot counts as old after this many seconds, or after this many transactions. For a
replication slot, or a session of another user, only the number of transactions is visible."""

_SETTINGS: Final = """select current_setting('synchronous_standby_names'),
current_setting('synchronous_commit'), current_setting('fsync')"""

# This query tells standbys from other readers of the write-ahead log. A logical subscriber
# is connected to a database, and a standby is not. An archiver, unlike a standby, replays
# nothing. But a user without `pg_monitor` sees neither the replay position nor
# `sync_state`, and can only go by the names.
_SENDERS: Final = """
select sender.application_name, datname is null and sender.application_name <> 'pg_receivewal'
  and (write_lsn is null or replay_lsn is not null)
from pg_stat_replication sender join pg_stat_activity using (pid)
where sender.application_name <> 'pg_basebackup' and sender.state is distinct from 'backup'"""

_COUNT: Final = re.compile(r"\s*(?:any|first)?\s*(\d+)\s*\(")
_NAME: Final = re.compile(r'"((?:[^"]|"")*)"|([^\s,)]+)')

_NEON: Final = "walproposer"
"""The only standby name on Neon. Neon keeps the write-ahead log on other machines, so it
needs no `fsync`."""

_LOSES: Final = "so a failover can lose acknowledged saves and locks"
_NAME_THEM: Final = "name the standbys, and nothing else, in synchronous_standby_names"

# Every snapshot is at least as old as the oldest open transaction that has written. Among
# holders of the same age, that transaction is the cause, so it sorts first. A running
# vacuum is left out, because it holds nothing up.
_OLDEST_SNAPSHOT: Final = """
select holder, remedy from (
  select 'the prepared transaction ' || quote_literal(gid), 'commit it, or roll it back',
    age(transaction), prepared, 1 from pg_prepared_xacts
  union all
  select 'the transaction of process ' || pid, 'end it, or call pg_terminate_backend(' || pid || ')',
    greatest(age(backend_xid), age(backend_xmin)), xact_start, 2 + (backend_xid is null)::int
  from pg_stat_activity where (backend_xid is not null or datname = current_database())
    and pid not in (select pid from pg_stat_progress_vacuum)
  union all
  select 'the standby ' || quote_literal(application_name),
    'end its long queries, or turn its hot_standby_feedback off', age(backend_xmin), null, 4
  from pg_stat_activity where datname is null and pid in (select pid from pg_stat_replication)
  union all
  select 'the replication slot ' || quote_literal(slot_name),
    'end the long queries of its standby, or drop the slot if that is gone', age(xmin), null, 4
  from pg_replication_slots
) holders (holder, remedy, behind, since, place)
where behind >= :transactions or behind >= 0 and extract(epoch from now() - since) >= :seconds
order by behind desc, place, since limit 1"""


class ServerSettings(NamedTuple):
    """The settings of a PostgreSQL server that decide whether it keeps its commits.

    Attributes:
        senders: For each reader of the write-ahead log, its name and whether it is a
            standby.
    """

    standby_names: str
    synchronous_commit: str
    fsync: str
    senders: list[Row]

    @classmethod
    def read(cls, transaction: Transaction) -> ServerSettings:
        """Read the settings from the server. This needs no special privileges."""
        [(names, commit, fsync)] = transaction.execute(_SETTINGS)
        return cls(names, commit, fsync, transaction.execute(_SENDERS))

    def failover_warnings(self) -> list[str]:
        """Return each setting under which a failover can lose commits, with its remedy."""
        needed, names = self._awaited()
        has_standby = any(is_standby for _, is_standby in self.senders)
        others = [n for n, is_one in self.senders if not is_one and n.lower() in names]
        found = []
        if has_standby and not names:
            found.append(f"the replicas are asynchronous, {_LOSES}; {_NAME_THEM}")
        elif "*" in names and self.senders:  # Patroni sets it while it has no standby
            found.append(
                "with * in synchronous_standby_names, a logical subscriber or pg_receivewal "
                f"may confirm commits in place of a standby, {_LOSES}; {_NAME_THEM}"
            )
        elif len(others) >= needed and names != {_NEON}:
            found.append(
                f"{min(others)!r} confirms commits, but is a logical subscriber or an "
                f"archiver and no standby, {_LOSES}; {_NAME_THEM}"
            )
        if has_standby and self.synchronous_commit not in {"on", "remote_apply"}:
            found.append(
                f"synchronous_commit is {self.synchronous_commit}: no commit waits for the "
                f"disk of a standby, {_LOSES}; set it to on, also for this user and database"
            )
        return found

    def warnings(self) -> list[str]:
        """Return `failover_warnings`, plus the other settings that lose or block commits."""
        found, (needed, names) = self.failover_warnings(), self._awaited()
        if self.synchronous_commit == "off":
            found.append(
                "synchronous_commit is off: a crash of the server loses acknowledged saves"
            )
        if names == {_NEON}:
            return found
        if self.fsync == "off":
            found.append("fsync is off: a power cut can destroy the data")
        connected = sum(bool(names & {"*", name.lower()}) for name, _ in self.senders)
        if (
            names
            and connected < needed
            and self.synchronous_commit not in {"local", "off"}
        ):
            found.append(
                f"{'too few standbys are' if connected else 'no standby is'} connected under "
                "the names in synchronous_standby_names, so writes wait"
            )
        return found

    def _awaited(self) -> tuple[int, set[str]]:
        """Return how many standbys must confirm a commit, and the names that are eligible."""
        text = self.standby_names.lower()
        count = _COUNT.match(text)
        found = _NAME.findall(text, count.end() if count else 0)
        names = {plain or quoted.replace('""', '"') for quoted, plain in found}
        return int(count[1]) if count else 1, names


def snapshot_warnings(transaction: Transaction) -> list[str]:
    """Return what holds the oldest snapshot of a PostgreSQL server, if that is old."""
    return [
        f"{holder} holds an old snapshot, so vacuum cannot remove dead rows, and commits "
        f"and polls slow down; {remedy}"
        for holder, remedy in transaction.execute(
            _OLDEST_SNAPSHOT, transactions=OLD_TRANSACTIONS, seconds=OLD_SECONDS
        )
    ]


def alembic_warnings() -> list[str]:
    """Return a warning if the installed Alembic cannot load clusterkit's plugin."""
    version = _alembic_version()
    if [] < [*map(int, re.findall(r"\d+", version))] < [1, 18]:
        warning = (
            f"Alembic {version} loads no plugins, so in the store's database its "
            "--autogenerate drops the store; install alembic>=1.18, and check that no "
            "migration drops the store's tables already"
        )
        return [warning]
    return []


@cache  # a simulation opens many stores
def _alembic_version() -> str:
    with suppress(metadata.PackageNotFoundError):
        return metadata.version("alembic") or ""  # a damaged install has none
    return ""


async def log_risks(database: Database) -> None:
    """Warn of each risky failover setting when it first appears."""
    if database.may_have_standby:
        database.spawn(_watch_standby, database, await _report_standby(database, []))


async def _watch_standby(database: Database, known: list[str]) -> None:
    """Check only while the node uses its store, so that an idle server can pause."""
    while True:
        last = database.answered_at
        await trio.sleep(CHECK_AGAIN)
        if database.answered_at > last:
            known = await _report_standby(database, known)


async def _report_standby(database: Database, known: list[str]) -> list[str]:
    """Log the failover warnings that are not in `known`; return all that were logged so far."""
    try:
        server, _ = await database.request(
            ServerSettings.read, "read", needs_standby=False
        )
    # The database logs an outage itself. It is also possible that the server denies access
    # to the replication view.
    except StoreError:
        return known
    new = [warning for warning in server.failover_warnings() if warning not in known]
    for warning in new:
        fields = {"store": str(database.location), "remedy": warning}
        log(logger, logging.WARNING, "standby_asynchronous", **fields)
    return known + new
