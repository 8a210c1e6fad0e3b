"""Notes the name of a step's function, so that `entity check` finds the type of its result.

The name is `self.charge` for a method of the entity, `charge` for a function in the module of
its class, and else `billing:charge`. So it outlasts a rename of that class or module.
"""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.handlers import DecoratedMethod
from clusterkit.actors.tasks.methods import TaskMethod

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.tasks.step_rows import Step

MAX_NAME: Final = 120
"""The most bytes of a name. The header of a step has little room."""


def with_function(step: Step, function: Any, entity: object) -> Step:
    """Return a step with the name of its function; a local function has none.

    Nor has an undo. A function of clusterkit runs it, and that one's module may move.
    """
    name = function_name(function, entity)
    is_named = "<" not in name and len(name.encode()) <= MAX_NAME
    return step.noted(function=name if is_named and step.notes.undoes is None else None)


def function_name(function: Any, entity: object) -> str:
    """Return the name of a step's function. That of a local one contains `<locals>`."""
    while isinstance(function, partial):
        function = function.func
    if not hasattr(function, "__qualname__"):
        function = type(function).__call__
    name: str = function.__qualname__
    if name.endswith("<lambda>"):
        return "lambda"
    if getattr(function, "__self__", None) is entity:
        return f"self.{name.rpartition('.')[2]}"
    module = getattr(function, "__module__", None)
    return name if module == type(entity).__module__ else f"{module}:{name}"


def find_function(name: str, cls: type) -> Callable[..., Any] | None:
    """Return the function with a noted name. A stored name causes no import."""
    if name == "lambda":  # none has an annotation, so any can stand for it
        return lambda: None
    module, _, path = name.rpartition(":")
    is_method = path.startswith("self.")
    found: Any = cls if is_method else sys.modules.get(module or cls.__module__)
    for part in path.removeprefix("self.").split("."):
        found = getattr(found, part, None)
    return found if callable(found := declared_function(found)) else None


def declared_function(member: Any) -> Any:
    """Return the function under the decorator of a task or handler; else `member`."""
    cls = type(member)  # `isinstance` would wake a lazy proxy
    if issubclass(cls, TaskMethod):
        return member.spec.function
    return member.handler.function if issubclass(cls, DecoratedMethod) else member
