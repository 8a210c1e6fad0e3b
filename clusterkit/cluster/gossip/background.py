"""Tasks that exchange data with other nodes. They stop before the node's links close.

Anti-entropy, rumours and failure detection run until the node shuts down. If they ran
on while it closes its links, they would call members that have just shut down too, and
the node would wait for answers that it no longer needs.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


class Background:
    """Runs tasks until it is stopped or cancelled."""

    def __init__(self) -> None:
        self._nursery: trio.Nursery | None = None
        self._scope = trio.CancelScope()

    def __repr__(self) -> str:
        count = 0 if self._nursery is None else len(self._nursery.child_tasks)
        return f"<Background {count} tasks>"

    def spawn(self, task: Callable[..., Awaitable[Any]], *args: Any) -> None:
        """Start a task. Do nothing after `stop` or a cancellation."""
        if self._nursery is not None:
            self._nursery.start_soon(_run_unless_cancelled, task, *args)

    def stop(self) -> None:
        """Cancel all tasks and start no more."""
        self._nursery = None
        self._scope.cancel()

    async def run(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run the tasks until `stop` is called."""
        with self._scope:
            async with trio.open_nursery() as nursery:
                if not self._scope.cancel_called:
                    self._nursery = nursery
                try:
                    task_status.started()
                    await trio.sleep_forever()
                finally:
                    self._nursery = None  # it closes before its block has ended


async def _run_unless_cancelled(
    task: Callable[..., Awaitable[Any]], *args: Any
) -> None:
    """Run a task, unless its scope is cancelled already.

    A task that is being cancelled may start another in its `finally`.
    """
    if trio.current_effective_deadline() != -inf:
        await task(*args)
