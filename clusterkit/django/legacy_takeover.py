"""Takes over the tasks that release 0.9.0 has stored.

In 0.9.0, each task is a record plus a *post*, a durable message that starts the saga
`QueuedTask.run`. An unfinished record without `due` still belongs to that saga. On this release,
the saga's step does not run the task, but only sets `due`. So the task first waits out any delay
that its saga has stored, and then joins the queue.
"""

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, ClassVar, Final

import trio
from django.db import transaction
from django.db.models import BigIntegerField, Case, Q, When

from clusterkit import ClusterNode, GenServer, RetryAfter, call
from clusterkit.django.attempt import read_unfinished
from clusterkit.django.database import NotMigrated, records, retry_query
from clusterkit.django.options import ACTOR
from clusterkit.django.pool import pools
from clusterkit.django.table import due_at
from clusterkit.django.threads import in_thread

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecord

_BATCH: Final = 300
"""The most records that one write moves to the queue."""


class LegacyActor(GenServer):
    """The part of the app's actor that `move_to_queue` calls, also from other hosts."""

    @call
    def is_running(self, kind: str, id: str) -> bool:
        """Return whether a worker here is running the task, or is still storing its outcome."""
        return kind in pools() and id in pools()[kind].claimed_ids()


async def move_to_queue(node: ClusterNode, kind: str, id: str) -> None:
    """Give a task's record its `due`, so that a worker can claim it.

    A record that is `RUNNING` without a claim was usually left by a host of 0.9.0. But if the
    migration was reversed and applied again, a task that is still running has lost its claim,
    too. So first ask the last host in the record's `worker_ids` whether it still runs the task. A
    dead host need not be asked, because its workers have died with it.
    """
    try:
        if await _MoveBatch.move(id):
            return
        former_host = ""
        while host := await in_thread(_move_one, id, former_host):
            actor = node.ref(LegacyActor, ACTOR, at=host)
            is_alive = host in node.members.alive()
            if is_alive and await actor.call(LegacyActor.is_running, kind, id):
                raise RetryAfter(5) from RuntimeError(f"it still runs on {host}")
            former_host = host
    except NotMigrated as error:
        # A rollback is under way. Retry after a fixed delay: an ordinary error would make the
        # saga's backoff grow and grow, and 0.9.0 would inherit that backoff.
        raise RetryAfter(30) from error


class _MoveBatch:
    """Records that get their `due` in one write. The saga that has opened a batch also writes it.

    With one write for each record, the posts would start sagas faster than the sagas finish, and
    the waiting sagas would fill the host's memory.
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

    `former_host` is a host of which the caller already knows that it no longer runs the task.
    """
    while (record := read_unfinished(id)) and record.claim is None:
        last_host = "".join(json.loads(record.worker_ids)[-1:])
        if record.status == "RUNNING" and last_host not in {former_host, ""}:
            return last_host
        names = "id", "status", "worker_ids", "claim", "due"
        unchanged = records().filter(**{name: getattr(record, name) for name in names})
        due = record.due or _first_due(record)
        if retry_query(partial(unchanged.update, status="READY", due=due)):
            break
    return None


def _first_due(record: TaskRecord) -> int:
    return due_at(max(record.run_after or record.enqueued_at, record.enqueued_at))
