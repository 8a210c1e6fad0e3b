"""`LockOwner`: ties a lock to the actor on asyncio that may leave its block open."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from clusterkit.aio.open_blocks import crash_instance
from clusterkit.runtime.process.handler_code import MethodContext, waiting_task
from clusterkit.runtime.process.instance_end import on_instance_end

if TYPE_CHECKING:
    from collections.abc import Callable


class LockOwner:
    """The actor whose code enters the block of a lock in the current task, if there is one.

    That code may leave the block open. Then no task is left to cancel, or to `release` it.

    Attributes:
        withdraw: To be called when the block ends.
    """

    def __init__(self, release: Callable[[], None]) -> None:
        self._task: Any = asyncio.current_task()
        self._method: Any = waiting_task.get()
        self._server: Any = None
        self._release = release
        self.withdraw: Callable[[], object] = lambda: None
        server = (
            self._method.server() if isinstance(self._method, MethodContext) else None
        )
        if server is None:
            return
        process: Any = server._clusterkit_process  # noqa: SLF001
        if process.runtime.thread.is_here:
            self._server = server
            self._is_method = self._task in process.runtime.binding.handler_tasks
            self.withdraw = on_instance_end(self._server.init, self._on_end)

    def __repr__(self) -> str:
        return f"<LockOwner {self._task!r}>"

    def crash(self, error: BaseException) -> bool:
        """Crash the actor if its code has left the block open; return whether it has."""
        if is_left_open := self._is_left_open():
            crash_instance(self._server, error)
        return is_left_open

    def _is_left_open(self) -> bool:
        return self._server is not None and (
            self._task.done() or (self._is_method and not self._method)
        )

    def _on_end(self) -> None:
        if self._is_left_open():
            self._release()
