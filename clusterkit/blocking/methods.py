"""Turns the methods of a node into methods that block.

    meet = blocks(ClusterNode.meet)

The signature stays, so each method is one line and type checkers know its arguments.
"""

from __future__ import annotations

from functools import wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine

T = TypeVar("T")
P = ParamSpec("P")
R = TypeVar("R")


def blocks(
    method: Callable[Concatenate[T, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Any, P], R]:
    """Return a method that runs an async one in the node's thread."""

    @wraps(method)
    def there(part: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        result: R = part._bridge.run(method, part._itself, *args, **kwargs)  # noqa: SLF001
        return result

    return there


def blocks_within(
    method: Callable[Concatenate[T, P], Coroutine[Any, Any, R]],
) -> Callable[Concatenate[Any, P], R]:
    """Return a method as `blocks` does, whose `timeout` includes the node's start."""
    default = (method.__kwdefaults__ or {})["timeout"]

    @wraps(method)
    def there(part: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        bridge, left = part._bridge.within(kwargs.get("timeout", default))  # noqa: SLF001
        itself = part._find(bridge.node)  # noqa: SLF001
        result: R = bridge.run(method, itself, *args, **kwargs | {"timeout": left})
        return result

    return there


def asks(
    method: Callable[Concatenate[T, P], R],
) -> Callable[Concatenate[Any, P], R]:
    """Return a method that calls a plain one in the node's thread."""

    @wraps(method)
    def there(part: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        result: R = part._bridge.ask(method, part._itself, *args, **kwargs)  # noqa: SLF001
        return result

    return there
