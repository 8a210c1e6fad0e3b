"""Tells plain, async and generator functions apart, and refuses invalid handlers."""

from __future__ import annotations

import inspect
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Coroutine


def is_async(function: object) -> bool:
    """Return whether a function returns a coroutine.

    It also looks inside a decorator's wrapper, which may be a plain function.
    """
    if not callable(function) or isinstance(function, (staticmethod, classmethod)):
        return False
    inner = inspect.unwrap(function)
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(inner)


def is_plain(function: object) -> bool:
    """Return whether a function was written with `def`, and returns its result."""
    if not (inspect.isfunction(function) or inspect.ismethod(function)):
        return False
    return not is_async(function) and not yields(function)


def yields(function: object) -> bool:
    """Return whether a function returns a generator, plain or asynchronous.

    It also looks inside a decorator's wrapper, which may be a plain function.
    """
    if not (inspect.isfunction(function) or inspect.ismethod(function)):
        return False
    return not inspect.iscoroutinefunction(function) and any(
        inspect.isgeneratorfunction(each) or inspect.isasyncgenfunction(each)
        for each in (function, inspect.unwrap(function))
    )


async def result_of(returned: Any) -> Any:
    """Return the result of a function that the application has written.

    Args:
        returned: What a call of the function has returned: the result, or a coroutine
            that is still to be awaited.

    Raises:
        TypeError: The function has a `yield`, so it has not run.
    """
    if type(returned) is CoroutineType:  # the usual case, without two calls
        return await returned
    if inspect.isasyncgen(returned):
        raise TypeError(f"{returned.__qualname__} must not yield")
    return await returned if inspect.isawaitable(returned) else returned


def not_awaited(event: str, coroutine: Coroutine[Any, Any, Any]) -> TypeError:
    """Close a coroutine that a plain handler has returned; return the error for it."""
    coroutine.close()
    return TypeError(
        f"handler {event!r} is a plain def, but has returned a coroutine; write async def "
        "and await it, send with cast_nowait, or use functools.wraps in the handler's "
        "decorator"
    )


def unfit(function: object, decorator: str = "call") -> ConfigError:
    """Return the error for something that cannot be a handler.

    Args:
        function: What was decorated with `@call`, `@cast` or `@stream`.
        decorator: The name of that decorator.
    """
    name = getattr(function, "__name__", "")
    if isinstance(function, str):
        return ConfigError(
            f"{function!r} is no method: write the decorator without a name; the event "
            "has the name of the method"
        )
    if hasattr(function, "handler"):
        return ConfigError(
            f"{function!r} is marked already: keep one of @call, @cast and @stream"
        )
    if isinstance(function, (staticmethod, classmethod)):
        kind = type(function).__name__
        return ConfigError(f"handler {name!r} needs self: remove @{kind}")
    if yields(function):
        rule = (
            "is a cast, which has no answer, so it must not yield"
            if decorator == "cast"
            else "must return its answer, not yield"
        )
        return ConfigError(
            f"handler {name!r} {rule}; to send the caller each value, mark it @stream "
            f"in place of @{decorator}, and open it with ref.stream(…)"
        )
    if not name:
        return ConfigError(f"a handler must be a method, not {function!r:.100}")
    hint = ", or yield its messages" if decorator == "stream" else ""
    remedy = f"write async def{hint}"
    return ConfigError(f"handler {name!r} must be an async function: {remedy}")
