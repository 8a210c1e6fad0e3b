"""The blocks that `init` leaves open on asyncio, such as a task group or a timeout.

Such a block reports its failure by cancelling the task that has entered it. So the task of
`init` lives on in `hold_blocks`, and a cancellation by one of its blocks crashes the actor.
It lives on only if something else refers to it, so other actors pay no memory.

`terminate` runs in a new task, which these blocks cannot cancel. anyio closes a scope only
in the task that has entered it, so an `init` that leaves one open is refused.

A lock does not need that task. It tells its `LockOwner`, whichever method has left it open.
"""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.time_limits import AsyncioWait
from clusterkit.runtime.process.instance_end import on_instance_end
from clusterkit.runtime.process.mailbox import FAILED

if TYPE_CHECKING:
    from types import FrameType

    from clusterkit.actors.server import GenServer

_BLOCK_MODULES: Final = ("asyncio.taskgroups", "asyncio.timeouts")

_OWN_REFERENCES: Final = 5
"""References to the running task of a method: two from asyncio, and three from `MethodTask`.
A count from before `init` would not do: one that ends meanwhile would hide a new one."""


def may_have_blocks() -> bool:
    """Return whether a block may be open in the current task, which runs a method.

    asyncio keeps no list of a task's blocks, but each of them refers to the task. So may
    other things, such as a stored exception. That only costs an idle task.
    """
    count = getattr(sys, "getrefcount", None)
    return (
        not count or count(asyncio.current_task()) > count(object()) + _OWN_REFERENCES
    )


def crash_instance(server: GenServer, error: BaseException) -> None:
    """Crash an instance now, unless it ends already; cancel its serial method."""
    process: Any = server._clusterkit_process  # noqa: SLF001
    if process.instance is not server or process.ended is not None:
        return
    if process.paused:  # its concurrent handlers and tasks would go on
        process.paused = False
        if not (process.window and process.window.is_pausing):  # else a restart's own
            on_instance_end(server.init, process.pause)
    process.mailbox.put_first([FAILED, error, "open_block"])
    if process.task and isinstance(wait := process.task.custom_sleep_data, AsyncioWait):
        wait.fail(error)


async def hold_blocks(server: GenServer) -> None:
    """Wait until an instance has ended; crash it if a block of the current task fails.

    Cancellation:
        It returns. Programs and `asyncio.run` cancel all tasks at their end, and that is
        no fault of the actor.
    """
    ended = _CauseFuture()
    withdraw = on_instance_end(server.init, ended.finish)
    try:
        await ended
    except asyncio.CancelledError:
        withdraw()
        if ended.cause is not None:
            crash_instance(server, ended.cause)


class _CauseFuture(asyncio.Future[None]):
    """A future that notes whether a block of the current task cancels it, and why.

    A block passes no message with its cancellation. It shows its error only when it
    closes, and `terminate` may never close it. So this looks at the callers of `cancel`.
    """

    def __init__(self) -> None:
        super().__init__()
        self.cause: BaseException | None = None
        self._task = asyncio.current_task()

    def finish(self) -> None:
        if not (self.done() or self.get_loop().is_closed()):
            self.set_result(None)

    def cancel(self, msg: Any = None) -> bool:
        frame: FrameType | None = sys._getframe()  # noqa: SLF001
        while frame is not None and self.cause is None:
            if frame.f_globals.get("__name__") in _BLOCK_MODULES:
                self.cause = _failure_of(frame.f_locals.get("self"), self._task)
            frame = frame.f_back
        return super().cancel(msg)


def _failure_of(block: Any, task: object) -> BaseException | None:
    """Return why a block cancels a task; None if it is the block of another task."""
    if getattr(block, "_task", None) is task:
        return RuntimeError("a timeout that init has left open has expired")
    if getattr(block, "_parent_task", None) is task:
        return next(iter(block._errors), None)  # noqa: SLF001
    return None


def end_anyio_scopes() -> bool:
    """Cancel and leave the current task's scopes of anyio; return whether it had any.

    Their tasks end by themselves. A scope that still held this task would try to cancel it
    in each pass of the loop.
    """
    if "anyio._backends._asyncio" not in sys.modules:
        return False
    with sys.modules["anyio"].CancelScope() as probe:
        scope = getattr(probe, "_parent_scope", None)
    if scope is None:
        return False
    scope.cancel()
    scope.__exit__(None, None, None)
    end_anyio_scopes()
    return True
