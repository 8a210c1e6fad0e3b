"""`TaskLock`: tells a background task that its code holds or awaits a lock of the cluster."""

from __future__ import annotations

from typing import Any, Self

from clusterkit.actors.tasks.methods import current_run


class TaskLock:
    """Adds itself to the `locks` of the current task's `Run`, if any, for a `with` block.

    Attributes:
        options: Names the lock or semaphore.
        scope: The cancel scope of its lease, on trio.
    """

    def __init__(self, options: object) -> None:
        self.options = options
        self.scope: object = None
        run: Any = current_run.get()
        self._locks: dict[TaskLock, None] = {} if run is None else run.locks

    def __repr__(self) -> str:
        return f"<TaskLock of {self.options}>"

    def __enter__(self) -> Self:
        self._locks[self] = None
        return self

    def __exit__(self, *_: object) -> None:
        del self._locks[self]
