"""`Scheduler`: enqueues the task of one entry of the option `schedule`.

Each entry is a scheduled job of `ClusterNode.once`, which decides when the job is due and which
host runs it. A run of the job only inserts a record. That record's id is made of the entry's name
and the due time. So a repeated run inserts nothing, and the records of one entry are adjacent in
the indexes.

Each due time costs each host about five requests to the store. While an entry waits for its
earlier record, it costs each host up to five a second, or about one a second if hundreds wait.
"""

# ruff: noqa: S608 - only constants go into the SQL

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING, Final, TypeAlias
from uuid import UUID

import trio
from django.conf import settings
from django.utils import timezone

from clusterkit.django.attempt import HOST_DIED
from clusterkit.django.database import TABLE, database
from clusterkit.django.records.reads import read
from clusterkit.django.records.table import OF_QUEUE, due_at
from clusterkit.django.schedule.removed_entries import RemovedEntries
from clusterkit.store.state.batch import BatchQueue
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit import ClusterNode, JobRun
    from clusterkit.composition.table_queues.host import TableHost
    from clusterkit.django.options import ScheduleEntry
    from clusterkit.locks.jobs.registry import Job
    from clusterkit.store.engine import Transaction

logger = logging.getLogger("clusterkit.entities")

LOOK: Final = 0.5
"""Seconds between two checks whether a record is due and can be inserted."""

TTL: Final = 15.0
"""Seconds for which an entry pauses at most, if a host dies with the lock of its job. That is likely
while a record holds the entry up, because the job's run lasts until that record has finished. A
grant of the lock may take a third of this time, which is more than the store's default timeout."""

# A run of the job never raises, so it uses up an attempt only when its host loses the job's lock.
_ATTEMPTS: Final = 1_000_000

# Finds an unfinished record of the same entry for an earlier time, which delays the new record.
# A record without `due` does not count, because the command `tasks` does not list it, so an
# operator could not see what blocks the schedule. Neither does a waiting record of another
# function that has failed to begin: after a rename of the task, it may never begin. The
# column `misses` counts those failures, but also the deaths of hosts, after which a task does begin.
_EARLIER: Final = f"""select id {OF_QUEUE} and finished_at is null and id >= :first and id < :id
and due is not null and (status = 'RUNNING' or status = 'READY' and (path = :path or misses is null
  or substr(problem, 1, {len(HOST_DIED)}) = '{HOST_DIED}')) limit 1"""
_INSERT: Final = f"""insert into {TABLE} (id, path, backend, queue_name, priority, run_after,
  enqueued_at, due, status, failures, args, kwargs, return_value, errors, worker_ids)
values (:id, :path, :backend, :name, :priority, :run_after, :now, {{wall}},
  'READY', 0, :args, :kwargs, 'null', '[]', '[]') on conflict do nothing"""

_Insert: TypeAlias = "Callable[[Transaction], bool]"


def start_schedule(
    node: ClusterNode, host: TableHost, entries: list[ScheduleEntry]
) -> None:
    """Start the periodic checks for all entries of a host."""

    async def insert_all(batch: list[_Insert]) -> list[bool]:
        if not host.works:  # a shutdown may have begun while the batch waited
            return [False] * len(batch)
        return await host.transact(lambda t: [insert(t) for insert in batch])

    # The inserts share one transaction at a time. A table lock such as that of `create index`
    # blocks inserts, but not reads. Many blocked transactions would take all of the host's
    # connections, which the host also needs to renew its leases.
    inserts = BatchQueue(node.store.database(), insert_all)
    schedulers = [Scheduler(node, host, entry, inserts) for entry in entries]

    async def follow_host() -> None:
        for scheduler in schedulers:
            with host.logging_errors():  # the host may have a job of the entry's name
                scheduler.follow_host()

    host.every(LOOK, follow_host)
    RemovedEntries(node, host, {entry.name for entry in entries})


@dataclass
class _DueTime:
    job: JobRun
    done: trio.Event = field(default_factory=trio.Event)
    is_logged: bool = False


class Scheduler:
    """Schedules one entry on one host."""

    def __init__(
        self,
        node: ClusterNode,
        host: TableHost,
        entry: ScheduleEntry,
        inserts: BatchQueue[_Insert, bool],
    ) -> None:
        self._node, self._host, self._entry = node, host, entry
        self._job: Job | None = None
        self._run: _DueTime | None = None
        self._inserts = inserts

    async def _wait_for_record(self, run: JobRun) -> None:
        # `_enqueue` inserts the record. The job's run only waits for that, without failing and
        # starting again, so that the job is reported as stuck if the wait is long.
        self._run = _DueTime(run)
        self._host.spawn(self._enqueue, self._run)
        try:
            await self._run.done.wait()
        finally:
            self._run = None

    async def _enqueue(self, run: _DueTime) -> None:
        while True:
            # All entries wake together, so that their reads and inserts form batches.
            await trio.sleep_until(self._host.poll.next_time(LOOK))
            if run is not self._run:
                return
            with self._host.logging_errors():
                await self._look(run)

    async def _look(self, run: _DueTime) -> None:
        # Read in the host's batch of periodic reads. If the table is locked, separate reads would
        # each block a connection, and leave none for the host to renew its leases.
        earlier = await self._host.poll.read(partial(self._find_earlier, run), 1)
        if run is not self._run:
            return
        if earlier is None:
            if await self._inserts.submit(partial(self._insert, run)):
                run.done.set()
        elif not run.is_logged:
            run.is_logged, entry = True, self._entry
            fields = {"job": entry.name, "entity": f"{entry.queue.kind}/{earlier}"}
            log(logger, logging.WARNING, "schedule_waits", **fields)

    def follow_host(self) -> None:
        """Register the job while the host may start tasks (`works`), and cancel it otherwise.

        A standby host, which leaves the queues to hosts that it cannot reach, may have another
        schedule in its settings. And a shutdown must not be delayed by a run of the job that is
        still waiting to insert its record.
        """
        entry = self._entry
        if self._job is None and self._host.works:
            self._job = self._node.once(
                entry.name,
                self._wait_for_record,
                every=entry.every,
                zone=entry.zone,
                ttl=TTL,
                attempts=_ATTEMPTS,
            )
        elif self._job is not None and not self._host.works:
            self._job.cancel()
            self._job = None

    def _find_earlier(self, run: _DueTime, transaction: Transaction) -> UUID | None:
        """Return the id of an unfinished record of this entry for an earlier due time, if any."""
        found = read(transaction, _EARLIER, first=self._id(0), **self._identity(run))
        return UUID(str(found[0][0])) if found else None

    def _insert(self, run: _DueTime, transaction: Transaction) -> bool:
        """Insert the record for a due time, unless it exists; return False if the lock is lost."""
        # This host may have lost the job's lock, for example while its process was frozen. Another
        # host may then have inserted the record for a later time already.
        if not run.job.remaining:
            return False
        entry, values = self._entry, self._identity(run)
        values |= {"args": entry.args, "kwargs": entry.kwargs}
        values |= {"run_after": _column(run.job.due), "now": _column(timezone.now())}
        read(transaction, _INSERT, priority=int(entry.priority or 0), **values)
        return True

    def _identity(self, run: _DueTime) -> dict[str, object]:
        path, queue = self._entry.path, self._entry.queue
        return {"id": self._id(due_at(run.job.due)), "path": path, **queue._asdict()}

    def _id(self, due: int) -> str:
        return f"{sha256(self._entry.name.encode()).hexdigest()[:16]}{due:016x}"


def _column(moment: datetime) -> object:
    """Return a moment in the form in which Django stores a `DateTimeField`."""
    db, moment = database(), moment.astimezone(UTC)
    if db.vendor == "sqlite" and not settings.USE_TZ:
        moment = timezone.make_naive(moment)
    return db.ops.adapt_datetimefield_value(moment)
