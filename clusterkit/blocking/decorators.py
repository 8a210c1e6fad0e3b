"""Decorators for the forwarded methods that do more on a `process_node`."""

from __future__ import annotations

from functools import wraps
from inspect import unwrap
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable

C = TypeVar("C", bound=type)
Method: TypeAlias = "Callable[..., Any]"


def decorated(**decorators: Callable[[Method], Method]) -> Callable[[C], C]:
    """Return a decorator for a class that decorates its inherited methods, by name."""

    def decorate(cls: C) -> C:
        for name, decorator in decorators.items():
            setattr(cls, name, decorator(getattr(cls, name)))
        return cls

    return decorate


def includes_start(forwarded: Method) -> Method:
    """Let the `timeout` of a forwarded async method include the node's start."""
    method = unwrap(forwarded)
    default = method.__kwdefaults__["timeout"]

    @wraps(method)
    def timed(facade: Any, /, *args: Any, **kwargs: Any) -> Any:
        bridge, left = facade._bridge.within(kwargs.get("timeout", default))  # noqa: SLF001
        wrapped = facade._find(bridge.node)  # noqa: SLF001
        return bridge.run(method, wrapped, *args, **kwargs | {"timeout": left})

    return timed
