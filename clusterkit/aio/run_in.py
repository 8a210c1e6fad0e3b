"""The option `run_in`: whether a node or client runs in the program's loop."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from inspect import isroutine, unwrap
from typing import TYPE_CHECKING, Any, Self

from clusterkit.actors.runner import class_of
from clusterkit.aio.actors import GenServer
from clusterkit.errors import ConfigError
from clusterkit.introspection import signature_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


def runs_in_loop(run_in: object, options: Mapping[str, Any]) -> bool:
    """Return whether a node or client is a guest of the loop.

    Raises:
        ConfigError: `run_in` is invalid, or does not suit the actors.
    """
    if run_in not in ("loop", "thread", None):
        raise ConfigError(f'run_in must be "loop" or "thread", not {run_in!r:.100}')
    for option in ("actors", "entities"):
        for name, factory in _items(options.get(option)):
            if not _needs_loop(factory):
                continue
            if run_in == "thread":
                raise ConfigError(
                    f"{option}[{name!r}] runs on asyncio, which a node with "
                    'run_in="thread" cannot do: pass run_in="loop", or leave it out'
                )
            return True
    return run_in == "loop"


def _items(given: object) -> Iterable[tuple[object, object]]:
    if isinstance(given, Mapping):
        return given.items()
    return enumerate(given) if isinstance(given, Collection) else ()


def _needs_loop(factory: object) -> bool:
    """Return whether an actor is known to run on asyncio before it is made.

    A function is known by its return annotation.
    """
    factory = class_of(factory)
    if isroutine(factory):
        factory = _returned_class(factory)
    return issubclass(
        factory if isinstance(factory, type) else type(factory), GenServer
    )


def _returned_class(function: Callable[..., object]) -> object:
    """Return the class that a function's annotation names, if that can be found."""
    try:
        result = signature_of(function).return_annotation
    except ValueError:  # it is built in
        return None
    if result in (Self, "Self"):
        return getattr(function, "__self__", None)
    if isinstance(result, str):
        first, *rest = result.split(".")
        result = getattr(unwrap(function), "__globals__", {}).get(first)
        for name in rest:
            result = getattr(result, name, None)
    return result
