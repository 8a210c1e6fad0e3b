"""`PostponedCancel`: repeats a cancellation of asyncio that a saga's cleanup has caught.

trio needs no such thing, since it raises a cancellation again at each `await`.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast
from weakref import proxy

from clusterkit.actors.runner import Postponed

if TYPE_CHECKING:
    from collections.abc import Callable


class PostponedCancel(Postponed):
    """A request to cancel the current task. A task group withdraws its own with `uncancel`."""

    def __init__(self, error: BaseException | None) -> None:
        # The task's context holds this object.
        self._task = cast("asyncio.Task[Any]", proxy(asyncio.current_task()))
        self._requests = self._task.cancelling()
        self._message = error.args[:1] if error else ()
        self._handle: asyncio.Handle | None = None

    def repeat(self, is_due: Callable[[], bool]) -> None:
        """See `Postponed.repeat`."""
        self._handle = self._task.get_loop().call_soon(self._check, is_due)

    def pause(self) -> bool:
        """See `Postponed.pause`."""
        handle, self._handle = self._handle, None
        if handle is not None:
            handle.cancel()
        return handle is not None and self._task.cancelling() >= self._requests

    def error(self) -> BaseException:
        """See `Postponed.error`."""
        return asyncio.CancelledError(*self._message)

    def _check(self, is_due: Callable[[], bool]) -> None:
        if not self.pause() or self._task.done():
            return
        if is_due():
            self._task.uncancel()  # the request is counted already
            self._task.cancel(*self._message)
        else:
            self.repeat(is_due)
