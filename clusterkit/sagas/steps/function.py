"""Records the name of a step's function, so that `entity check` finds the result's type.

The name is `self.charge` for a method of the entity, `charge` for a function in the same
module as the entity's class, and `billing:charge` for a function elsewhere. So the name stays
valid if the entity's class or module is renamed. A static method or a class method is an
exception, because its name includes the name of its class.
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
"""The longest name that is stored, in bytes. The header of a step's row has little room."""


def with_function(step: Step, function: Any, entity: object) -> Step:
    """Return the step with its function's name as a note.

    There is no note if the name contains `<locals>`, or is longer than `MAX_NAME`. An undo
    gets no such note either, because its step runs an internal function of clusterkit, whose
    module may move.
    """
    name = function_name(function, entity)
    is_named = "<" not in name and len(name.encode()) <= MAX_NAME
    return step.noted(function=name if is_named and step.notes.undoes is None else None)


def function_name(function: Any, entity: object) -> str:
    """Return the name of a step's function.

    Every lambda is named `lambda`. The name of any other local function contains `<locals>`.
    """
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
    """Return the function that a stored name refers to, or None. This never imports a module."""
    # No lambda has annotations, so any lambda can stand in for the original.
    if name == "lambda":
        return lambda: None
    module, _, path = name.rpartition(":")
    is_method = path.startswith("self.")
    found: Any = cls if is_method else sys.modules.get(module or cls.__module__)
    for part in path.removeprefix("self.").split("."):
        found = getattr(found, part, None)
    return found if callable(found := declared_function(found)) else None


def declared_function(member: Any) -> Any:
    """Return the function under the decorator of a task or handler; else `member`."""
    cls = type(member)  # `isinstance` would make a lazy proxy load its target.
    if issubclass(cls, TaskMethod):
        return member.spec.function
    return member.handler.function if issubclass(cls, DecoratedMethod) else member
