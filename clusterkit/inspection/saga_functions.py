"""Finds the functions that the code of sagas names. Their steps and undos are among these."""

from __future__ import annotations

from inspect import getattr_static, unwrap
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import TYPE_CHECKING, Any, get_origin

from clusterkit.actors.tasks.run import TaskRun
from clusterkit.introspection import signature_of
from clusterkit.sagas.steps.function import declared_function
from clusterkit.wire.state.rename_detector import annotation_of
from clusterkit.wire.values.annotated_classes import is_ours
from clusterkit.wire.values.fingerprint import checksum_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.actors.tasks.methods import TaskSpec


def functions_of(
    cls: type, sagas: list[TaskSpec]
) -> tuple[dict[str, FunctionType], dict[str, str]]:
    """Return those functions, and the checksum of each that takes a `TaskRun`."""
    waiting = [(f"self.{one.name}", one.function) for one in sagas]
    found: dict[str, FunctionType] = {}
    code: dict[str, str] = {}
    for name, function in waiting:  # the list grows meanwhile
        if name not in code:
            code[name] = checksum_of(function)
            named = dict(_named_by(unwrap(function), cls))
            waiting += [
                (n, one)
                for n, one in named.items()
                if place_of(TaskRun, one) is not None
            ]
            found |= named
    return {name: one for name, one in found.items() if name not in code}, code


def place_of(cls: type, function: Callable[..., Any]) -> int | None:
    """Return the index of a function's first parameter of a class, or None."""
    hints = (annotation_of(function, n) for n in signature_of(function).parameters)
    places = (n for n, one in enumerate(hints) if (get_origin(one) or one) is cls)
    return next(places, None)


def _named_by(function: Any, cls: type) -> Iterator[tuple[str, FunctionType]]:
    """Yield the global functions, and those of the entity, a module or a class."""
    names, scope = _names_in(function.__code__), function.__globals__
    members: dict[str, Any] = {name: scope.get(name) for name in names}
    # By `type`, since `isinstance` would wake a lazy proxy.
    owners = {
        n: o for n, o in members.items() if issubclass(type(o), ModuleType | type)
    }
    for prefix, owner in (owners | {"self": cls}).items():
        members |= {f"{prefix}.{n}": getattr_static(owner, n, None) for n in names}
    for name, member in members.items():
        is_wrapped = type(member) in (staticmethod, classmethod, MethodType)
        found = declared_function(member.__func__ if is_wrapped else member)
        if type(found) is FunctionType and not is_ours(found):
            yield name, found


def _names_in(code: CodeType) -> list[str]:
    inner = [one for one in code.co_consts if isinstance(one, CodeType)]
    return [*code.co_names, *(name for one in inner for name in _names_in(one))]
