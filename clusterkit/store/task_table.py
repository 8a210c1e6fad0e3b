"""`TaskTable`: a table of the application whose rows are tasks, as the core sees it.

The app for Django has such a table, in the database of the store. Each of its queues has a
kind and a limit of the same name. `composition.table_queues` attaches the table to a host.
Commands, metrics and the dashboard then show its tasks beside the sagas.

All times are microseconds since 1970, by the database's clock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterkit.store.engine import Transaction

WORKERS: Final = "workers"
NO_TASK: Final = 0
"""The key and the task id with which a table's workers wait for a limit. No saga has this id."""


class QueueBacklog(NamedTuple):
    """How many tasks of a queue are due and wait for a worker, and when the first was due."""

    waiting: int
    since: int


class TableFilter(NamedTuple):
    """Selects the unfinished tasks of a queue, or with `has_failed` its failed ones.

    Attributes:
        key: The key of one task; None for any.
        start: The lowest key.
        is_failing: Whether the last try must have failed.
        is_running: Whether a worker must have the task.
        is_due: Whether the task must be part of the `QueueBacklog`.
    """

    kind: str
    key: str | None = None
    start: str = ""
    has_failed: bool = False
    is_failing: bool = False
    is_running: bool = False
    is_due: bool = False


class TableTask(NamedTuple):
    """One task of a table.

    Attributes:
        path: The name of its function.
        host: Where it runs; "" if no worker has it.
        at: When it has ended; if it has not, when it last began or was enqueued.
        now: When it was read.
        due: When it may start.
        tries: How many of its tries have failed.
        problem: The error of its last try, as `Class: message`.
    """

    key: str
    path: str
    host: str
    at: int
    now: int
    due: int = 0
    tries: int = 0
    problem: str | None = None


class TaskTable(Protocol):
    """What the core asks of a table. The methods with a transaction run in another thread."""

    @property
    def kinds(self) -> Collection[str]:
        """The queues that this host has."""

    def backlogs(self, transaction: Transaction) -> dict[str, QueueBacklog]:
        """Return each queue that has due tasks, even if this host lacks that queue."""

    def count_held(self, kind: str, transaction: Transaction) -> int:
        """Return how many tasks of a queue pause because their hosts keep dying."""

    def select(
        self, which: TableFilter, limit: int, transaction: Transaction
    ) -> list[TableTask]:
        """Return the first tasks in the order of their keys."""

    async def repair(self, action: str, kind: str, key: str, timeout: float) -> bool:
        """Do a `retry` or a `cancel`; return whether that has changed the task."""
