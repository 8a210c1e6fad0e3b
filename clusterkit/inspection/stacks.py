"""Where the code of an actor waits just now, on trio or on asyncio. It reads no locals."""

from __future__ import annotations

import gc
import linecache
from types import AsyncGeneratorType, CoroutineType
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.time_limits import (
    AsyncioWait,
    chain,
    frame_of,
    is_application,
    with_descendants,
)
from clusterkit.runtime.faults import text_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import FrameType

    from trio.lowlevel import Task

MAX_FRAMES: Final = 20
"""The most frames of one stack. A deeper one loses its middle."""

MAX_BRANCHES: Final = 5
"""The most distinct stacks that are shown for the child tasks of one handler."""

MAX_CHILDREN: Final = 200
"""The most child tasks of one handler that are examined."""

MAX_CODE: Final = 200
"""Characters of a line of code."""

_WRAPPERS: Final = (
    "async_generator_asend",
    "async_generator_athrow",
    "coroutine_wrapper",
)

Stack = list[dict[str, Any]]


class Stacks:
    """Reads the stacks of tasks. It caches what it finds, so do not keep it across an `await`."""

    def __init__(self) -> None:
        self._on_asyncio: dict[Task, list[Any]] | None = None

    def of(self, task: Task | None, skipped: int = 0) -> dict[str, Any]:
        """Return the `stack` of a task, and as `branches` those of the tasks it awaits.

        Args:
            task: The task; None if it has not begun.
            skipped: How many of its first nurseries it does not wait for.
        """
        if task is None:
            return {"stack": [], "branches": []}
        tasks = with_descendants(task, skipped)[:MAX_CHILDREN]
        stacks = [stack for each in tasks for stack in self._of_one(each)]
        branches: list[Stack] = []
        for stack in sorted(filter(None, stacks[1:]), key=repr):
            if stack not in branches and stack != stacks[0]:
                branches.append(stack)
        return {"stack": stacks[0], "branches": branches[:MAX_BRANCHES]}

    def _of_one(self, task: Task) -> Iterator[Stack]:
        wait = task.custom_sleep_data
        if not isinstance(wait, AsyncioWait):
            yield _stack(task.coro)
            return
        yield _stack(task.coro, wait.coroutine)
        if self._on_asyncio is None:  # it looks at all tasks of the loop
            self._on_asyncio = wait.all_awaited()
        yield from map(_stack, self._on_asyncio.get(task, [])[:MAX_CHILDREN])


def _stack(*coroutines: Any) -> Stack:
    frames = [f for each in coroutines for f in _frames(each) if is_application(f)]
    if len(frames) > MAX_FRAMES:
        del frames[MAX_FRAMES // 2 : -MAX_FRAMES // 2]
    return [_row(frame) for frame in frames]


def _frames(coroutine: Any) -> Iterator[FrameType]:
    """Yield the frames of a coroutine and of what it awaits, also in async generators."""
    while coroutine is not None:
        waiting = list(chain(coroutine))
        yield from filter(None, map(frame_of, waiting))
        coroutine = _wrapped(waiting[-1])
        if isinstance(coroutine, AsyncGeneratorType):
            yield from filter(None, [coroutine.ag_frame])
            coroutine = coroutine.ag_await


def _wrapped(awaitable: object) -> Any:
    """Return the generator or coroutine behind an awaitable that has no attribute for it."""
    if type(awaitable).__name__ not in _WRAPPERS:
        return None
    kinds = (AsyncGeneratorType, CoroutineType)
    return next(
        (one for one in gc.get_referents(awaitable) if type(one) in kinds), None
    )


def _row(frame: FrameType) -> dict[str, Any]:
    file, line = frame.f_code.co_filename, frame.f_lineno
    return {
        "file": text_of(file),
        "line": line,
        "function": frame.f_code.co_name,
        "code": text_of(linecache.getline(file, line or 0).strip(), MAX_CODE),
    }
