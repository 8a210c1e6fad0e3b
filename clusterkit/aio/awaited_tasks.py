"""Finds the asyncio tasks that a task waits for.

asyncio knows no parents, and a context variable would not tell a task that is awaited from
one that was only started. So this reads what the task waits for now. The names are private;
without one of them fewer tasks are found, and a deadlock ends in a timeout.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from clusterkit.actors.time_limits import chain, frame_of

if TYPE_CHECKING:
    from collections.abc import Iterator


def with_awaited(task: asyncio.Task[Any]) -> list[asyncio.Task[Any]]:
    """Return a task, the tasks that it awaits, those that these await, and so on.

    That covers `await task`, `gather`, `wait_for`, `wait` for all, and open task groups.
    """
    futures: list[Any] = [task]
    seen = {task}
    for future in futures:  # the list grows meanwhile
        for each in _awaited_by(future):
            if asyncio.isfuture(each) and each not in seen and not each.done():
                seen.add(each)  # type: ignore[arg-type]
                futures.append(each)
    return [each for each in futures if isinstance(each, asyncio.Task)]


def _awaited_by(future: object) -> Iterator[object]:
    if not isinstance(future, asyncio.Task):
        yield from getattr(future, "_children", ())  # of `gather`
        return
    yield getattr(future, "_fut_waiter", None)
    for frame in filter(None, map(frame_of, chain(future.get_coro()))):
        names = frame.f_locals
        if frame.f_globals.get("__name__") == "asyncio.tasks":
            if frame.f_code.co_name == "wait_for":
                yield names.get("fut")
            elif names.get("return_when") == asyncio.ALL_COMPLETED:
                yield from names.get("fs", ()) if names.get("timeout") is None else ()
        for value in names.values():
            is_group = issubclass(type(value), asyncio.TaskGroup)
            if is_group and getattr(value, "_parent_task", None) is future:
                yield from getattr(value, "_tasks", ())
