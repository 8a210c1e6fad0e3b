"""Notes the tasks of asyncio that the code of an entity with a typed state begins.

Such a task may hold a part of the state; see `entities/references.py`. asyncio can only list
all tasks of the process, which takes too long after each message. So a host of such entities
wraps the loop's `create_task`, which task groups, `gather` and `ensure_future` call, too.

A task from `asyncio.Task(…)` shows only in asyncio's set of tasks, so the host also wraps that
set's `add`. From Python 3.14 on, such a task is in no set, and counts as outside code.
"""

from __future__ import annotations

import asyncio
from contextvars import Context, ContextVar, copy_context
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet, finalize, ref

from clusterkit.actors.stateful import StatefulEntity
from clusterkit.aio.same_thread.bridge import in_actor
from clusterkit.runtime.patches import patch
from clusterkit.runtime.process.handler_code import MethodContext, waiting_task

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.server import GenServer
    from clusterkit.runtime.runtime import Runtime

_begun_by: Final[ContextVar[ref[GenServer] | None]] = ContextVar(
    "begun_by", default=None
)
"""The entity, in a task that stems from a plain method, which has no `MethodContext`."""


def watch_tasks(cls: type[GenServer], runtime: Runtime) -> None:
    """Wrap a node's loop until the node ends, if the instances of a class need that."""
    binding = runtime.binding
    if not binding.watches_tasks and issubclass(cls, StatefulEntity):
        binding.watches_tasks = patch(
            runtime, binding.loop, "create_task", _create_task
        )
        for name in "_all_tasks", "_scheduled_tasks":  # renamed in Python 3.12
            patch(runtime, getattr(asyncio.tasks, name, None), "add", _register)


def _create_task(create_task: Callable[..., Any], *args: Any, **options: Any) -> Any:
    """Call that method of a loop, and note the task if it belongs to an entity."""
    context = copy_context()
    if (entity := _entity_in(options.get("context") or context)) is None:
        return create_task(*args, **options)
    context.run(_begun_by.set, ref(entity))
    _note(entity, task := context.run(create_task, *args, **options))
    return task


def _register(add: Callable[[Any], None], task: Any) -> None:
    """Add a task to asyncio's set, and note it if it belongs to an entity."""
    add(task)
    if (entity := _entity_in(copy_context())) is not None:
        _note(entity, task)


def _entity_in(context: Context) -> GenServer | None:
    """Return the entity with a typed state whose code runs in a context, if any."""
    runtime = context.get(in_actor)
    if runtime is None or not runtime.thread.is_here:
        return None
    method = context.get(waiting_task)
    owner = method.server if type(method) is MethodContext else context.get(_begun_by)
    actor = owner() if owner else runtime.binding.in_plain_method
    return actor if isinstance(actor, StatefulEntity) else None


def _note(entity: GenServer, task: asyncio.Task[Any]) -> None:
    begun = entity._clusterkit_process.runtime.binding.begun_tasks  # noqa: SLF001
    if (key := id(entity)) not in begun:
        begun[key] = WeakSet()  # asyncio lets go of a forgotten task, too
        finalize(entity, begun.pop, key)
    begun[key].add(task)
