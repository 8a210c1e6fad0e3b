"""Takes over the tasks of release 0.9.0, and hands tasks back to it in a rollback.

In 0.9.0, each task is a record and a post, which starts a saga. An unfinished record without
`due` belongs to that saga. On this release, the saga's step only sets `due`. So the task keeps
the pauses that its saga has stored, and then joins the queue.

The stored sagas need the arguments, and the names of the saga and its steps, to stay the same.
`QueuedTask` also makes each queue a kind, and gives that kind its grace.
"""

from __future__ import annotations

from bisect import bisect_right
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from types import new_class
from typing import TYPE_CHECKING, Any, Final

import trio
from django.db.migrations.loader import MigrationLoader

from clusterkit import (
    DurableEntity,
    GenServer,
    Rejected,
    RetryAfter,
    TaskRun,
    blocking,
    call,
    saga,
)
from clusterkit.django.attempt import is_under_claim, last_host, read_unfinished
from clusterkit.django.database import (
    UNFINISHED,
    NotMigrated,
    database,
    records,
    retry_query,
)
from clusterkit.django.options import ACTOR, GRACE, kind_of
from clusterkit.django.pool import pools
from clusterkit.django.table import due_at, first_due
from clusterkit.django.threads import in_thread

if TYPE_CHECKING:
    from django.db.backends.base.base import BaseDatabaseWrapper

    from clusterkit.django.models import TaskRecord

_PRIORITY_BANDS: Final = (0, 1, 50)
"""Django's priorities at which the priorities 1, 2 and 3 of a step begin."""

_MOVES: Final = trio.Semaphore(2)
"""A backlog's moves take only some of the host's threads, so that a cancel need not wait."""


class LegacyActor(GenServer):
    """The part of the app's actor that the sagas call, also from hosts of 0.9.0."""

    @call
    def is_running(self, kind: str, id: str) -> bool:
        """Return whether a task, whose record names this host, may still be running here."""
        return kind in pools() and pools()[kind].may_run(id)


class QueuedTask(DurableEntity[None]):
    """One task. Its key is the task's id, and its kind is the task's queue."""

    idle = 5  # a whole backlog passes through, so free its memory soon

    @saga(public=True, queue=True, grace=GRACE)
    async def run(
        self, run: TaskRun, path: str, priority: int, run_after: datetime | None
    ) -> None:
        """Wait until the task is due, and move it to the queue."""
        if run_after is not None:
            await run.sleep("run_after", run_after)
        await run.step(path, self._move)

    @run.ended
    async def ended(self, run: TaskRun) -> None:
        """After a cancel, or another early end, fail the record."""
        if run.outcome != "done" and not isinstance(run.error, Rejected):
            await in_thread(pools()[self._queue].cancel, self.key, run.error)

    async def _move(self) -> None:
        former_host = self.node.name
        while host := await self._try_to_join(former_host):
            if await self._still_runs_on(host):
                raise RetryAfter(5) from RuntimeError(f"it still runs on {host}")
            former_host = host

    async def _try_to_join(self, former_host: str) -> str | None:
        try:
            async with _MOVES:
                return await in_thread(_join_queue, self.key, former_host)
        except NotMigrated as error:  # 0.9.0 would inherit a pause that keeps growing
            raise RetryAfter(30) from error

    async def _still_runs_on(self, host: str) -> bool:
        if host not in self.node.members.alive():
            return False  # its workers have died with it
        other = self.node.ref(LegacyActor, ACTOR, at=host)
        return await other.call(LegacyActor.is_running, self._queue, self.key)

    @property
    def _queue(self) -> str:
        return self.name.partition("/")[0]


def _join_queue(id: str, former_host: str) -> str | None:
    """Give a record its `due`, or else return the host that may be running its task.

    `former_host` is known to run it no longer.
    """
    while (record := read_unfinished(id)) and not is_under_claim(record):
        if record.status == "RUNNING" and last_host(record) not in {former_host, ""}:
            return last_host(record)
        names = "id", "status", "worker_ids", "claim", "due"
        unchanged = records().filter(**{name: getattr(record, name) for name in names})
        due = record.due or first_due(record)
        if retry_query(partial(unchanged.update, status="READY", claim=None, due=due)):
            break
    return None


def enqueue_with_post(fields: dict[str, Any]) -> TaskRecord:
    """Store a task as 0.9.0 does, in a table that lacks the columns of the queue."""
    record: TaskRecord = _old_model().objects.using(database().alias).create(**fields)
    _post(database(), record, record.run_after)
    return record


def hand_back(model: type[TaskRecord], connection: BaseDatabaseWrapper) -> None:
    """Give each record of the queue a post. A task that pauses keeps its pause."""
    unfinished = model.objects.using(connection.alias).filter(status__in=UNFINISHED)
    queued = unfinished.filter(due__isnull=False).defer("args", "kwargs", "errors")
    now = datetime.now(UTC)
    for record in queued.iterator():
        pause = timedelta(microseconds=(record.due or 0) - due_at(now))
        _post(connection, record, now + pause if pause > timedelta() else None)


def _post(
    connection: BaseDatabaseWrapper, record: TaskRecord, run_after: datetime | None
) -> None:
    """Start a record's saga when the open transaction commits."""
    cls = _class_of(kind_of(record.backend, record.queue_name))
    priority = bisect_right(_PRIORITY_BANDS, record.priority)
    # Without USE_TZ the time is local, and Django has made TIME_ZONE the local zone.
    run_after = run_after and run_after.astimezone(UTC)
    task = blocking.using(connection).entity(cls, record.id)
    task.post(QueuedTask.run, record.path, priority, run_after)


@cache
def _class_of(kind: str) -> type[QueuedTask]:
    """Return a class with that kind, since a post takes its kind from a class."""
    return new_class("QueuedTask", (QueuedTask,), {"kind": kind})


@cache
def _old_model() -> Any:
    state = MigrationLoader(None).project_state(("clusterkit", "0002_store"))
    return state.apps.get_model("clusterkit.TaskRecord")
