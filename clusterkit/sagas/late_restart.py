"""`LateRestart`: postpones the restart after a crash while tasks of the entity work.

Rolling back a crashed turn restores the entity's state, but none of its other attributes.
So the instance has to be replaced. An immediate restart would cancel its tasks, and each
durable task would have to begin again. Therefore the old instance keeps running until its
tasks have ended, or are only waiting in steps.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.durable.activation import DurableActivation
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.sagas.durable_tasks import DurableTasks

LONGEST_WAIT: Final = 600.0
"""Seconds for which a restart waits for a task, unless the task's `grace` is longer."""


class LateRestart:
    """A restart that waits for an instance's tasks, counting from the instance's first crash.

    Args:
        tasks: The tasks of that instance.
        reason: The reason that is passed to `terminate`.
    """

    def __init__(self, tasks: DurableTasks, reason: str) -> None:
        self._tasks = tasks
        self._reason = reason
        self._since = tasks.activation.runtime.now()
        tasks.activation.runtime.spawn(self._wait)

    def __repr__(self) -> str:
        return f"<LateRestart of {self._tasks.activation.name}>"

    def _deadline(self, run: Run) -> float:
        return self._since + max(run.spec.grace, LONGEST_WAIT)

    async def _wait(self) -> None:
        await self._tasks.wait_for_work(self._deadline)
        activation = self._tasks.activation
        if activation.tasks is self._tasks and activation.state == "running":
            activation.queue_callback(partial(self._restart, activation))

    async def _restart(self, activation: DurableActivation) -> None:
        # A task that a turn has started begins only after that turn's commit.
        await activation.gate.wait_until_empty()
        if self._tasks.working(self._deadline):
            activation.runtime.spawn(self._wait)
        else:
            activation.close(self._reason)


def restart_after_crash(activation: DurableActivation, reason: str) -> None:
    """End the instance of an entity whose turn has crashed: now, or after its tasks."""
    tasks = activation.tasks
    if tasks is None or activation.exit_reason is not None or not tasks.is_working():
        activation.exit(reason)
        return
    activation.state, activation.crash = "running", None
    if activation.late_restart is None:
        activation.late_restart = LateRestart(tasks, reason)
