"""Ends the context variables that a handler has set, so that only those of `init` last.

To copy the context for each message would slow all handlers down. So handlers run in the
context of the actor's task, and after each message the actor looks whether that has changed.
If so, the task gets a new context, since Python cannot remove a variable from the old one.
trio enters the new context at the task's next step.
"""

from __future__ import annotations

import gc
import sys
from contextvars import Context, ContextVar
from typing import TYPE_CHECKING, Any, Final

from trio.lowlevel import cancel_shielded_checkpoint

from clusterkit.runtime.process.handler_code import is_current

if TYPE_CHECKING:
    from collections.abc import Callable

    from trio.lowlevel import Task

    from clusterkit.runtime.process.loop import Loop

    Settings = tuple[tuple[ContextVar[Any], object], ...]

KEPT: Final[set[ContextVar[Any]]] = set()
"""The variables that an actor keeps although a handler has set them. They are found by
`frameworks/django_caches.py`."""

_UNSET: Final = object()


def _shows_changes() -> bool:
    context = Context()
    before = gc.get_referents(context)[-1:]
    context.run(ContextVar[int]("probe").set, 0)
    return bool(before) and gc.get_referents(context)[-1] is not before[0]


parts_of: Final[Callable[[Context], list[Any]]] = (
    gc.get_referents if _shows_changes() else lambda _: [object()]
)
"""Returns a list whose last item stays the same object only while no variable is set.

In CPython that is the context's immutable mapping. To compare contexts with `==` would run the
code of their values, and would miss a new value that equals the old one."""

references_to: Final[Callable[[Context], int]] = getattr(
    sys, "getrefcount", lambda _: 0
)
"""Counts the references to a context. Each token of a variable is one."""


def note_variables(loop: Loop, task: Task) -> None:
    """Take the variables of an actor's task as those with which each message begins."""
    loop.variables, loop.mapping = task.context.copy(), parts_of(task.context)[-1]
    loop.settings = (*task.context.items(),)


def end_variables(loop: Loop, task: Task) -> bool:
    """Undo the changes since `note_variables`; return whether the task has a new context.

    Each durable turn sets a variable and clears it, so it must be quick to find no change.
    """
    before, now = loop.variables, task.context
    is_changed = False
    if before is not None and _differs(now, loop.settings):
        if kept := KEPT and KEPT.intersection(now):
            for variable in kept:
                before.run(variable.set, now[variable])
            loop.settings = (*before.items(),)
        if is_changed := not kept or _differs(now, loop.settings):
            task.context = before.copy()
    loop.mapping = parts_of(task.context)[-1]
    return is_changed


def _differs(context: Context, settings: Settings) -> bool:
    for variable, value in settings:
        if context.get(variable, _UNSET) is not value:
            return True
    return len(context) != len(settings)


async def enter_context(task: Task) -> None:
    """Let the current task go on in its new context, if it has one."""
    if not is_current(task.context):
        await cancel_shielded_checkpoint()
