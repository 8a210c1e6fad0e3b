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
from typing import TYPE_CHECKING, Any, ClassVar, Final

import trio
from django.db import transaction
from django.db.migrations.loader import MigrationLoader
from django.db.models import BigIntegerField, Case, Q, When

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
from clusterkit.django.table import due_at
from clusterkit.django.threads import in_thread

if TYPE_CHECKING:
    from django.db.backends.base.base import BaseDatabaseWrapper

    from clusterkit.django.models import TaskRecord

_PRIORITY_BANDS: Final = (0, 1, 50)
"""Django's priorities at which the priorities 1, 2 and 3 of a step begin."""

_BATCH: Final = 300
"""The most records that move in one write."""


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
        try:
            if await _MoveBatch.move(self.key):
                return
            former_host = ""
            while host := await in_thread(_move_one, self.key, former_host):
                if await self._still_runs_on(host):
                    raise RetryAfter(5) from RuntimeError(f"it still runs on {host}")
                former_host = host
        except NotMigrated as error:  # 0.9.0 would inherit a pause that keeps growing
            raise RetryAfter(30) from error

    async def _still_runs_on(self, host: str) -> bool:
        if (
            host == self.node.name
        ):  # it may have begun before a rollback that was called off
            return any(one.id == self.key for one in pools()[self._queue].attempts())
        if host not in self.node.members.alive():
            return False  # its workers have died with it
        other = self.node.ref(LegacyActor, ACTOR, at=host)
        return await other.call(LegacyActor.is_running, self._queue, self.key)

    @property
    def _queue(self) -> str:
        return self.name.partition("/")[0]


class _MoveBatch:
    """Records that move in one write. The saga that has opened a batch also writes it.

    One by one, the moves would lag behind the posts, and their sagas would fill the memory.
    """

    _open: ClassVar[_MoveBatch | None] = None
    _writing: Final = trio.Lock()

    def __init__(self) -> None:
        self.unmoved: set[str] = set()
        self.error: NotMigrated | None = None
        self.done = trio.Event()

    @classmethod
    async def move(cls, id: str) -> bool:
        """Give a waiting record its `due`; return False if it needs `_move_one` instead."""
        batch = cls._open or cls()
        is_first = not batch.unmoved
        batch.unmoved.add(id)
        cls._open = batch if len(batch.unmoved) < _BATCH else None
        if is_first:
            await batch._write()  # noqa: SLF001
        await batch.done.wait()
        if batch.error:
            raise NotMigrated(str(batch.error))
        return id not in batch.unmoved

    async def _write(self) -> None:
        try:
            async with self._writing:
                self._close()
                self.unmoved = await in_thread(retry_query, self._update)
        except NotMigrated as error:
            self.error = error
        finally:
            self._close()
            self.done.set()

    def _close(self) -> None:
        if _MoveBatch._open is self:
            _MoveBatch._open = None

    def _update(self) -> set[str]:
        chosen = records().filter(id__in=self.unmoved)
        waits = Q(status="READY", due=None)
        found = chosen.filter(waits).only("run_after", "enqueued_at")
        dues = (When(id=record.id, then=_first_due(record)) for record in found)
        due = Case(*dues, output_field=BigIntegerField())
        free = chosen.filter(waits).select_for_update(skip_locked=True, no_key=True)
        with transaction.atomic(chosen.db):
            records().filter(id__in=free.values("id")).update(due=due)
        rest = chosen.filter(waits | Q(status="RUNNING"))
        return {*map(str, rest.values_list("id", flat=True))}


def _move_one(id: str, former_host: str) -> str | None:
    """Give a record its `due`, or else return the host that may be running its task.

    `former_host` is known to run it no longer.
    """
    while (record := read_unfinished(id)) and not is_under_claim(record):
        if record.status == "RUNNING" and last_host(record) not in {former_host, ""}:
            return last_host(record)
        names = "id", "status", "worker_ids", "claim", "due"
        unchanged = records().filter(**{name: getattr(record, name) for name in names})
        due = record.due or _first_due(record)
        if retry_query(partial(unchanged.update, status="READY", claim=None, due=due)):
            break
    return None


def _first_due(record: TaskRecord) -> int:
    return due_at(max(record.run_after or record.enqueued_at, record.enqueued_at))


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
