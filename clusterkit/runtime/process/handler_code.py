"""Tells whether the calling code is part of the serial handler that an actor runs now.

A task, callback or thread may outlive the handler that began it. It must not be taken for
the handler of a later message. The message loop does no work for this.
"""

from __future__ import annotations

from contextvars import Context, ContextVar
from typing import TYPE_CHECKING, Final

import trio
from trio.lowlevel import Task, current_task, in_trio_task

if TYPE_CHECKING:
    from clusterkit.runtime.process.process import Process

waiting_task: Final[ContextVar[list[Task] | None]] = ContextVar("waiting", default=None)
"""In a method on asyncio and in all that it begins: the trio task that waits for the method.
The list is emptied when the method ends."""

_probe: Final[ContextVar[object]] = ContextVar("probe")


def is_in_handler(process: Process) -> bool:
    """Return whether the calling code belongs to the method that the actor's task runs."""
    if (task := process.task) is None:
        return False
    if _is_current(task.context):  # also where a shortcut runs it in another task
        return True
    if (waiting := waiting_task.get()) is not None:
        return any(map(process.waits_for, waiting))
    if in_trio_task():
        return process.waits_for(current_task())
    try:
        return process.waits_for(trio.from_thread.run_sync(current_task))
    except RuntimeError:  # no trio task has started this thread
        return False


def _is_current(context: Context) -> bool:
    token = _probe.set(mark := object())
    is_current = context.get(_probe) is mark
    _probe.reset(token)
    return is_current
