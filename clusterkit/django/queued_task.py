"""`QueuedTask`: the entity class that each host registers once for each queue.

The roster, the commands and a shutdown know work only as the durable tasks of an entity kind.
So each queue is a kind, even in a new project, in which no such entity ever starts. The saga's
`grace` is the time for which a stopping host waits for the queue's running tasks.

Only a task that was stored with a post starts the saga; see `legacy.py`. Such posts and sagas
need the parameters, and the names of the saga and its steps, to stay the same.
"""

from __future__ import annotations

from datetime import datetime  # noqa: TC003 - the saga's annotations are read

from clusterkit import DurableEntity, Rejected, TaskRun, saga
from clusterkit.django.legacy import move_to_queue
from clusterkit.django.options import GRACE
from clusterkit.django.pool import pools
from clusterkit.django.threads import in_thread


class QueuedTask(DurableEntity[None]):
    """One task. Its key is the task's id, and its kind is the task's queue."""

    idle = 5  # each task of an old backlog starts an entity, so free its memory soon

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
        await move_to_queue(self.node, self._queue, self.key)

    @property
    def _queue(self) -> str:
        return self.name.partition("/")[0]
