"""Finds out which handler waits for an asyncio task, so that deadlocks are detected.

An asyncio task does not know its parent. A context variable would not help, since it
cannot distinguish a task that is awaited from one that was only started. So this module
follows the task's done callbacks to the tasks that its end would wake. That needs
private attributes of asyncio and anyio. If one of them is missing, no handler is found,
and a deadlock ends in a timeout.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from collections.abc import Mapping

T = TypeVar("T")


def waiter_of(task: object, waiters: Mapping[Any, T]) -> T | None:
    """Return `waiters[t]` for the nearest task `t` that is `task` or waits for it.

    This recognizes `await task`, task groups (anyio's too), `gather`, `shield`,
    `wait_for`, and a `wait` for all tasks without a timeout.
    """
    futures = [task]
    for future in futures:  # the list grows meanwhile
        if future in waiters:
            return waiters[future]
        for callback, _ in getattr(future, "_callbacks", None) or ():
            woken = _woken_by(callback)
            if isinstance(woken, asyncio.Future) and woken not in futures:
                futures.append(woken)
    return None


def _woken_by(callback: Any) -> object:
    """Return the task or future that a done callback of asyncio or anyio wakes."""
    owner = getattr(callback, "__self__", None)
    if isinstance(owner, asyncio.TaskGroup):
        return getattr(owner, "_parent_task", None)
    if isinstance(owner, asyncio.Task):
        return owner
    return _woken_by_function(callback)


def _woken_by_function(callback: Any) -> object:
    function = callback.func if isinstance(callback, partial) else callback
    module = getattr(function, "__module__", None)
    if module == "anyio._backends._asyncio":  # the callback of anyio's task group
        scope = getattr(_closure_of(function).get("self"), "cancel_scope", None)
        return getattr(scope, "_host_task", None)
    if module != "asyncio.tasks":
        return None
    if function is not callback:  # the callback of `wait_for`
        return next(iter(callback.args), None)
    names = _closure_of(function)
    waits_for_all = names.get("return_when") == asyncio.ALL_COMPLETED
    if waits_for_all and names.get("timeout_handle") is None:
        return names.get("waiter")
    return names.get("outer")  # the future of `gather` or `shield`


def _closure_of(function: Any) -> dict[str, object]:
    names = {}
    for index, cell in enumerate(getattr(function, "__closure__", None) or ()):
        with suppress(ValueError):  # the cell is empty
            names[function.__code__.co_freevars[index]] = cell.cell_contents
    return names
