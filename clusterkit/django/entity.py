"""The entity behind each task. Its saga waits for `run_after`, and then runs one step.

Each waiting task stores the saga's arguments, and the names of the saga and its steps. So
changing those would break the tasks that wait during a deploy.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from datetime import UTC, datetime
from functools import cache
from types import new_class
from typing import TYPE_CHECKING, Final

from clusterkit import Rejected, RetryAfter, TaskRun, aio, blocking, saga
from clusterkit.django.actor import GRACE, NAME, HostActor, pools
from clusterkit.django.database import database
from clusterkit.django.options import kind_of
from clusterkit.django.protocol import AttemptRequest, RunningOn

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecord

_PRIORITY_BANDS: Final = (0, 1, 50)
"""Django's priorities at which clusterkit's priorities 1, 2 and 3 begin."""


class QueuedTask(aio.DurableEntity[None]):
    """One task. Its key is the task's id, and its kind is the task's queue."""

    # A host loads a whole backlog. This unloads the tasks that still wait, and the finished
    # ones, ten times sooner than the default, which saves memory.
    idle = 30

    # `queue=True` lets the post of `retry()` wait for a failed run that is still ending.
    @saga(public=True, queue=True, grace=GRACE)
    async def run(
        self, run: TaskRun, path: str, priority: int, run_after: datetime | None
    ) -> None:
        """Run the task. The step is named after its function, which operators then see."""
        if run_after is not None:
            await run.sleep("run_after", run_after)
        limit = pools()[self._queue].queue.limit
        await run.step(path, self._try_once, limit=limit, priority=priority)

    @run.ended
    async def ended(self, run: TaskRun) -> None:
        """After a cancel, or another early end, fail the record and kill the worker."""
        if run.outcome != "done" and not isinstance(run.error, Rejected):
            error = run.error or asyncio.CancelledError("the task was cancelled")
            await asyncio.to_thread(pools()[self._queue].cancel, self.key, error)

    async def _try_once(self) -> None:
        pool = pools()[self._queue]
        request = AttemptRequest(
            self.key, self.node.name, None, pool.queue.max_attempts
        )
        while True:
            await self.node.ref(HostActor, NAME).cast(HostActor.stay_for_workers)
            answer = await pool.run(request)
            if not isinstance(answer, RunningOn):
                break
            if await self._still_runs_on(answer.host):
                # Waiting here would hold a slot, and a shutdown of this host.
                raise RetryAfter(5) from RuntimeError(f"it still runs on {answer.host}")
            request = request._replace(former_host=answer.host)
        if answer is not None:
            raise answer

    async def _still_runs_on(self, host: str) -> bool:
        if host not in await self.node.members.alive():
            return False  # its workers have died with it
        other = self.node.ref(HostActor, NAME, at=host)
        return await other.call(HostActor.is_running, self._queue, self.key)

    @property
    def _queue(self) -> str:
        return self.name.partition("/")[0]


@cache
def _class_of(kind: str) -> type[QueuedTask]:
    """Return a class with that kind, since a post takes its kind from a class."""
    return new_class("QueuedTask", (QueuedTask,), {"kind": kind})


def post(record: TaskRecord) -> None:
    """Start a record's saga when the open transaction commits."""
    cls = _class_of(kind_of(record.backend, record.queue_name))
    priority = bisect_right(_PRIORITY_BANDS, record.priority)
    # Without USE_TZ the time is local, and Django has made TIME_ZONE the local zone.
    run_after = record.run_after and record.run_after.astimezone(UTC)
    task = blocking.using(database()).entity(cls, record.id)
    task.post(QueuedTask.run, record.path, priority, run_after)
