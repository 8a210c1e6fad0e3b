"""Tells the hosts of a new task on PostgreSQL, so that it need not wait for their next poll.

The notice is sent after the caller's commit, and never in the caller's transaction. There it
would forbid a two-phase commit, and a full queue of notices would make the commit fail. The
notice costs one more round trip, and its errors are ignored.

A task waits for the next poll in these cases:

- It has a `run_after`, is a retry, or comes from a schedule.
- Its queue has had another notice within `POLL`.
- It is committed with autocommit turned off or in two phases, or the caller's role may not call
  `pg_notify`.
- The database is SQLite, or the host connects through a pooler such as PgBouncer.
- The host has lost the connection on which it listens. It tries to reconnect once a second.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from math import inf
from time import monotonic
from typing import Any, Final

from django import db

from clusterkit.django.database import database

ENQUEUED: Final = "enqueued"
"""The topic of the notices; see `Database.listen`."""

POLL: Final = 0.1
"""Seconds between two polls for due records. A process sends one notice for each queue in that
time, and a host follows one."""

# When this process has last planned a notice for each queue, and when it has last sent one.
_planned: Final[dict[str, float]] = {}
_sent: Final[dict[str, float]] = {}


def notify_on_commit(kind: str) -> None:
    """Tell the hosts to look at a queue, once the current `atomic` block has committed."""
    connection: Any = database()
    if (
        connection.vendor == "postgresql"
        # Without autocommit, Django would keep the callback, and never run it.
        and connection.commit_on_exit
        # A `TestCase` never commits, and may count its callbacks.
        and not getattr(connection.atomic_blocks[0], "_from_testcase", False)
        and _take_turn(_planned, kind)
    ):
        connection.on_commit(partial(_notify, connection, kind))


def _notify(connection: Any, kind: str) -> None:
    """Send a notice, or leave the task to the poll. The driver's cursor logs no query."""
    driver = connection.connection
    # An earlier callback may have closed the connection, or begun the caller's next transaction.
    if driver is None or not driver.autocommit or driver.info.transaction_status:
        return
    if _take_turn(_sent, kind):  # a long transaction may have planned many notices
        with (
            suppress(db.Error),
            connection.wrap_database_errors,
            driver.cursor() as cursor,
        ):
            cursor.execute("select pg_notify('ck_notice', %s)", [f"{ENQUEUED} {kind}"])


def _take_turn(times: dict[str, float], kind: str) -> bool:
    """Return whether `POLL` has passed since a queue's time in `times`; if so, renew that time."""
    if is_due := (now := monotonic()) >= times.get(kind, -inf) + POLL:
        times[kind] = now
    return is_due
