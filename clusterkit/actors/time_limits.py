"""Finds the line at which the application's code waits, and limits for how long.

A task that waits is a chain of coroutines, each of which awaits the next. That chain is
read only when it is needed, so running code pays nothing for it.
"""

from __future__ import annotations

import sys
from traceback import walk_tb
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from clusterkit.names import check_seconds

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable, Iterator
    from types import FrameType

    from trio.lowlevel import Task

R = TypeVar("R")

_RUNTIME: Final = frozenset({"clusterkit", "trio", "asyncio", "contextlib"})
"""Packages that run the application's code, and are not a part of it."""


class AsyncioWait:
    """The `custom_sleep_data` of a trio task that waits for a coroutine on asyncio."""

    __slots__ = ()

    coroutine: Any

    def fail(self, error: BaseException) -> None:
        """Cancel the coroutine, and let the trio task raise an error in its place."""
        raise NotImplementedError

    def all_awaited(self) -> dict[Task, list[Any]]:
        """Return, for each waiting trio task, the coroutines of its asyncio tasks.

        This scans every task of the node's loop.
        """
        raise NotImplementedError


def awaitables(task: Task) -> Iterator[Any]:
    """Yield the coroutine of a task, what that awaits, and so on."""
    yield from chain(task.coro)
    if isinstance(wait := task.custom_sleep_data, AsyncioWait):
        yield from chain(wait.coroutine)


def chain(coroutine: Any) -> Iterator[Any]:
    """Yield a coroutine, what that awaits, and so on."""
    each = coroutine
    while each is not None:
        yield each
        each = getattr(each, "cr_await", None) or getattr(each, "gi_yieldfrom", None)


def frame_of(awaitable: object) -> FrameType | None:
    """Return the frame of a coroutine; None if it has ended, or is something else."""
    return getattr(awaitable, "cr_frame", None) or getattr(awaitable, "gi_frame", None)


def is_application(frame: FrameType) -> bool:
    """Return whether a frame is of the application, or of a library that it uses."""
    return _package(frame) not in _RUNTIME


def application_coroutine(task: Task) -> Any:
    """Return the outermost coroutine of the application in a task, or None."""
    for each in awaitables(task):
        frame = frame_of(each)
        if frame is not None and is_application(frame):
            return each
    return None


def with_descendants(task: Task, skipped: int = 0) -> list[Task]:
    """Return a task and all tasks below it, except in its first `skipped` nurseries."""
    tasks = [task]
    for each in tasks:  # the list grows meanwhile
        for nursery in each.child_nurseries[skipped if each is task else 0 :]:
            tasks += nursery.child_tasks
    return tasks


def waiting_line(task: Task) -> str | None:
    """Return where a task waits in the application's code, as `file:line`."""
    return _line_of(awaitables(task))


def coroutine_line(coroutine: Any) -> str | None:
    """Return where a coroutine of trio or asyncio waits, as `waiting_line` does."""
    return _line_of(chain(coroutine))


def _line_of(waiting: Iterable[Any]) -> str | None:
    frames = filter(None, map(frame_of, waiting))
    return application_line((frame, frame.f_lineno) for frame in frames)


def raising_line(error: BaseException) -> str | None:
    """Return where an error has entered the application's code, as `file:line`."""
    return application_line(walk_tb(error.__traceback__))


def application_line(stack: Iterable[tuple[FrameType, int]]) -> str | None:
    """Return the innermost line of a stack that is not in a library.

    If the application is installed like a library, the outermost package counts as it.
    """
    lines = [(frame, n) for frame, n in stack if is_application(frame)]
    if not lines:
        return None
    own = [line for line in lines if not _is_library(line[0])] or [
        line for line in lines if _package(line[0]) == _package(lines[0][0])
    ]
    frame, number = own[-1]
    return f"{frame.f_code.co_filename}:{number}"


def _package(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__")).partition(".")[0]


def _is_library(frame: FrameType) -> bool:
    path = frame.f_code.co_filename
    is_installed = "site-packages" in path or "dist-packages" in path
    return is_installed or _package(frame) in sys.stdlib_module_names


def check_time_limit(limit: object) -> float | None:
    """Return a `time_limit` as seconds; None if there is none.

    Raises:
        ConfigError: It is not a length of time above 0.
    """
    return None if limit is None else check_seconds(limit, "time_limit")


async def within(limit: float, what: str, work: Awaitable[R]) -> R:
    """Await the application's code, and cancel it after `limit` seconds.

    `what` names the handler or job in the error.

    Raises:
        TimeoutError: The time is over. The text says where it waited.
    """
    with trio.move_on_after(limit):
        try:
            return await work
        except BaseException as error:
            line = raising_line(error)
            raise
    raise TimeoutError(past_limit(what, limit, line))


def past_limit(what: str, limit: float, line: str | None) -> str:
    """Return the text of the error for code that was cancelled at its `time_limit`."""
    where = f"; it waited at {line}" if line else ""
    return f"{what} took longer than its time_limit of {limit:g} s{where}"
