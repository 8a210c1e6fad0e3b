"""Puts a task to sleep and wakes it, in less than half of the time of trio's own way.

`wait_task_rescheduled` and `reschedule` make a request, an outcome and a coroutine for
each sleep. Here all sleeps share one request and one outcome. So there is no callback
for a cancellation. Instead a task names the *spot* where it sleeps in its
`custom_sleep_data`, which trio clears whenever it wakes the task.
"""

from __future__ import annotations

from contextlib import closing
from types import coroutine
from typing import TYPE_CHECKING, Any, Final

from trio.lowlevel import Abort, reschedule, wait_task_rescheduled

if TYPE_CHECKING:
    from collections.abc import Generator

    from trio.lowlevel import Task


class _Woken:
    """An outcome that may be unwrapped any number of times."""

    __slots__ = ()

    def unwrap(self) -> None:
        pass


def _request_to_sleep() -> object:
    """Return what a task yields to trio for a sleep that any cancellation may end."""
    with closing(wait_task_rescheduled(lambda _: Abort.SUCCEEDED)) as sleep:  # noqa: ASYNC105
        return sleep.send(None)


_SLEEP: Final = _request_to_sleep()
WOKEN: Final[Any] = _Woken()
"""What `reschedule` has to pass to a task that sleeps in `park`."""


@coroutine
def park(task: Task, spot: object) -> Generator[object, Any, None]:
    """Sleep until `unpark`, or raise if the task is cancelled first.

    Args:
        task: The current task.
        spot: What it waits for; any object but None.
    """
    task.custom_sleep_data = spot
    (yield _SLEEP).unwrap()


def unpark(task: Task, spot: object) -> None:
    """Wake a task if it still sleeps at `spot`.

    Raises:
        RuntimeError: It does, and trio does not run in this thread. Nothing has changed.
    """
    if task.custom_sleep_data is spot:
        reschedule(task, WOKEN)


def is_parked(task: Task, spot: object) -> bool:
    """Return whether a task sleeps at `spot`, and is neither woken nor cancelled."""
    return task.custom_sleep_data is spot
