"""The blocks that `init` leaves open on asyncio, such as a task group or a timeout.

Such a block reports its failure by cancelling the task that has entered it. So the task of
`init` lives on as a `BlockHolder`, and its cancellation crashes the actor. It lives on only
if something else refers to it, so other actors pay no memory.

`terminate` runs in a new task, which these blocks cannot cancel. But anyio closes a scope
only in the task that has entered it. With such a scope, `terminate` runs in the holder; after
a crash, behind a shield.

A lock needs no holder. It tells its `LockOwner`, whichever method has left it open.
"""

from __future__ import annotations

import asyncio
import sys
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.time_limits import AsyncioWait
from clusterkit.runtime.process.instance_end import on_instance_end
from clusterkit.runtime.process.loop import FAILED

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from types import FrameType

    from clusterkit.actors.server import GenServer

CANCELLED: Final = (
    "a timeout or cancel scope that init has left open was cancelled, or other code has "
    "cancelled the task that holds the open blocks of init"
)

_GROUPS: Final = ("asyncio.taskgroups", "anyio._backends._asyncio")


_OWN_REFERENCES: Final = 5
"""References to the running task of a method: two from asyncio, and three from `MethodTask`.
A count from before `init` would not do: one that ends meanwhile would hide a new one."""


def may_have_blocks() -> bool:
    """Return whether a block may be open in the current task, which runs a method."""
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
        on_instance_end(server.init, process.pause)
    process.mailbox.put_first([FAILED, error, "open_block"])
    if process.task and isinstance(wait := process.task.custom_sleep_data, AsyncioWait):
        wait.fail(error)


class BlockHolder:
    """Keeps the current task until an instance has ended. Create it after `init`.

    Attributes:
        task: The task.
        has_scopes: Whether a cancel scope of anyio is open in it.
    """

    def __init__(
        self, server: GenServer, task: Any, holders: dict[object, BlockHolder]
    ) -> None:
        self.task = task
        self.has_scopes = _has_scopes()
        self._server = server
        self._wait, self._is_ended = _CauseFuture(), False
        self._terminate: Coroutine[Any, Any, None] | None = None
        self._process: Any = server._clusterkit_process  # noqa: SLF001
        holders[self._process] = self
        on_instance_end(server.init, lambda: holders.pop(self._process).end())

    def __repr__(self) -> str:
        return f"<BlockHolder {self.task!r}>"

    async def hold(self) -> None:
        """Wait for `end`; crash the actor at a cancellation."""
        await self._watch()
        if self.has_scopes:
            if not self._is_ended or self._process.crash is not None:
                _shield()
            while not self._is_ended:
                self._wait = _CauseFuture()
                await self._watch()
            if self._terminate is not None:
                await self._terminate

    def end(self, terminate: Coroutine[Any, Any, None] | None = None) -> None:
        """Let the task end, perhaps after it has run `terminate`."""
        self._is_ended, self._terminate = True, terminate
        if not (self._wait.done() or self._wait.get_loop().is_closed()):
            self._wait.set_result(None)

    async def _watch(self) -> None:
        try:
            await self._wait
        except asyncio.CancelledError:
            self.task.uncancel()
            crash_instance(self._server, self._wait.cause or RuntimeError(CANCELLED))


class _CauseFuture(asyncio.Future[None]):
    """A future that notes the error for which a task group cancels it.

    A group shows that error only when it closes, and `terminate` may never close it.
    """

    cause: BaseException | None = None

    def cancel(self, msg: Any = None) -> bool:
        frame: FrameType | None = sys._getframe()  # noqa: SLF001
        while frame is not None and self.cause is None:
            if frame.f_globals.get("__name__") in _GROUPS:
                error = frame.f_locals.get("exc")
                self.cause = error if isinstance(error, Exception) else None
            frame = frame.f_back
        return super().cancel(msg)


def _has_scopes() -> bool:
    """Return whether the current task is in a cancel scope of anyio."""
    if _GROUPS[1] not in sys.modules:
        return False
    with sys.modules["anyio"].CancelScope() as scope:
        return getattr(scope, "_parent_scope", None) is not None


def _shield() -> None:
    """Shield the current task from its open scopes of anyio, but let it close them."""
    if not _has_scopes():
        return
    shield = sys.modules["anyio"].CancelScope(shield=True).__enter__()
    scope = shield._parent_scope  # noqa: SLF001

    # A `with` statement has bound the scope's `__exit__` already. So this subclass notices
    # the first and the last attribute which that method uses.
    class Shielded(type(scope)):  # type: ignore[misc]
        __slots__ = ()

        def __getattribute__(self, name: str) -> Any:
            if name == "_active" and sys._getframe(1).f_code.co_name == "__exit__":  # noqa: SLF001
                shield.__exit__(None, None, None)
            return super().__getattribute__(name)

        def __setattr__(self, name: str, value: object) -> None:
            super().__setattr__(name, value)
            if name == "_host_task":
                _shield()

    scope.__class__ = Shielded
