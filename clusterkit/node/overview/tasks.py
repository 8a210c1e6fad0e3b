"""Lists the running tasks of a node, for its report and for the command `tree`."""

from __future__ import annotations

from heapq import nlargest
from typing import TYPE_CHECKING, Final

from clusterkit.node.overview.snapshot import TaskRow
from clusterkit.runtime.faults import text_of

if TYPE_CHECKING:
    from clusterkit.runtime.registry import Registry

MAX_KEY: Final = 100
"""Characters of a task's key that are shown."""


def oldest_tasks(registry: Registry, most: int) -> tuple[TaskRow, ...]:
    """Return up to `most` tasks, the oldest first."""
    running = (
        (process.name, task)
        for process, tasks in registry.tasks.items()
        if tasks.runs
        for task in tasks.statistics()
    )
    return tuple(
        TaskRow(
            actor=actor,
            name=task.name,
            key=text_of(task.key, MAX_KEY),
            attempt=task.attempt,
            age=task.age,
        )
        for actor, task in nlargest(most, running, key=lambda pair: pair[1].age)
    )
