"""`RecordTable`: supplies the operators' commands and the metrics with data from the records."""

from __future__ import annotations

from datetime import datetime
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final
from uuid import UUID

from clusterkit.composition.table_queues.host import attach_table
from clusterkit.django.attempt import HOST_DIED, count_tries, end_pause
from clusterkit.django.database import database
from clusterkit.django.protocol import host_of
from clusterkit.django.records.orphans import read_orphans, remove_orphan
from clusterkit.django.records.reads import count_due, queues_in_use, read
from clusterkit.django.records.table import HELD, OF_QUEUE, due_at, is_locked
from clusterkit.django.threads import in_thread
from clusterkit.errors import StoreDown
from clusterkit.store.task_table import QueueBacklog, TableFilter, TableTask

if TYPE_CHECKING:
    from clusterkit import ClusterNode
    from clusterkit.django.workers.pool import WorkerPool
    from clusterkit.store.engine import Row, Transaction

_MAX_DUE: Final = 100_000
"""The count of a priority's due tasks stops at this number, because each host counts often."""

_HELD: Final = f"""select count(*) {OF_QUEUE} and misses >= {HELD} and status = 'READY'
and problem like '{HOST_DIED}%'"""
_SELECT: Final = f"""select id, path, claim, coalesce(finished_at, last_attempted_at, enqueued_at),
{{wall}}, due, worker_ids, misses, problem {OF_QUEUE} and <where> order by id limit :limit"""


class RecordTable:
    """Implements the protocol `TaskTable`, where the methods are documented.

    Creating it attaches it to the node.
    """

    def __init__(self, node: ClusterNode, pools: dict[str, WorkerPool]) -> None:
        self._pools, self.kinds = pools, pools.keys()
        self.host = attach_table(node, self)

    def backlogs(self, transaction: Transaction) -> dict[str, QueueBacklog]:
        """Count the due records of each queue."""
        return {
            queue.kind: backlog
            for queue in queues_in_use(transaction)
            for backlog in count_due([(queue, _MAX_DUE)], transaction)
            if backlog.waiting
        }

    def count_held(self, kind: str, transaction: Transaction) -> int:
        """Count the *held* records, whose hosts have died at least `HELD` times in a row."""
        queue = self._pools[kind].queue.name
        return int(read(transaction, _HELD, **queue._asdict())[0][0])

    def select(
        self, which: TableFilter, limit: int, transaction: Transaction
    ) -> list[TableTask]:
        """Return the matching tasks, including running ones whose records were deleted."""
        try:
            first = UUID(which.key or which.start or "0" * 32)
        except ValueError:  # no record has such a key
            return []
        conditions = {
            "id = :id" if which.key else "id >= :id": True,
            "status = 'FAILED'": which.has_failed,
            # This condition only makes the database use the index of unfinished records. It would
            # exclude failed records, and failing records have a smaller index.
            "finished_at is null": not (which.has_failed or which.is_failing),
            "status in ('READY', 'RUNNING') and due is not null": not which.has_failed,
            "problem is not null": which.has_failed or which.is_failing,
            "claim is not null": which.is_running,
            "claim is null and due <= {wall}": which.is_due,
        }
        where = " and ".join(sql for sql, applies in conditions.items() if applies)
        sql = _SELECT.replace("<where>", where)
        queue = self._pools[which.kind].queue.name
        rows = read(transaction, sql, id=first.hex, limit=limit, **queue._asdict())
        tasks = {task.key: task for task in map(_task_of, rows)}
        if not (which.has_failed or which.is_failing or which.is_due):
            for key, (kind, path, claim, at, now) in read_orphans(transaction).items():
                is_chosen = key >= which.start and which.key in (None, key)
                if kind == which.kind and is_chosen:
                    tasks[key] = TableTask(key, path, host_of(claim), at, now)
        return sorted(tasks.values())[:limit]

    async def repair(self, action: str, kind: str, key: str, timeout: float) -> bool:
        """Cancel a task, or for the action `retry`, end its wait for the next attempt.

        If the record is locked, or half of `timeout` has already gone by, this raises instead of
        waiting. A command changes tasks in batches, and if it timed out, it could not report how
        many tasks of that batch it has changed.
        """
        end = monotonic() + timeout / 2

        def change() -> bool:
            if monotonic() > end or is_locked(key):
                raise StoreDown(
                    "its record is locked, or the database is slow", "not done"
                )
            return (
                end_pause(key) if action == "retry" else self._pools[kind].cancel(key)
            )

        if await in_thread(change):
            return True
        return action == "cancel" and await self.host.transact(
            partial(remove_orphan, key)
        )


def _task_of(row: Row) -> TableTask:
    key, path, claim, moment, now, due, hosts, misses, problem = row
    if isinstance(moment, str):  # from SQLite
        moment = datetime.fromisoformat(moment).replace(tzinfo=database().timezone)
    tries = count_tries(hosts, misses, problem) if problem else 0
    times = due_at(moment), now, due or 0
    return TableTask(str(UUID(str(key))), path, host_of(claim), *times, tries, problem)
