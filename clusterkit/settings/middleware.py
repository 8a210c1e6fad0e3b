"""Creates the middleware that the setting `middleware` names."""

from __future__ import annotations

import inspect
from pkgutil import resolve_name
from typing import Any

from clusterkit.actors.middleware import Middleware
from clusterkit.errors import ConfigError
from clusterkit.introspection import signature_of
from clusterkit.runtime.middleware.chain import checked_middleware


def named_middleware(place: str, origin: str) -> Middleware:
    """Return the middleware `module:Class`; the error names the setting's `origin`."""
    try:
        return made_middleware(resolve_name(place))
    except (ModuleNotFoundError, AttributeError, ConfigError) as error:
        raise ConfigError(f"{origin}: middleware ({place}): {error}") from error


def made_middleware(found: Any) -> Middleware:
    """Return an instance as it is, or call a class or function to get one.

    Raises:
        ConfigError: It needs arguments, or the result is no `Middleware`.
    """
    if isinstance(found, type) and not issubclass(found, Middleware):
        raise ConfigError("the class must inherit from clusterkit.Middleware")
    if inspect.iscoroutinefunction(found):
        raise ConfigError("the function must be a plain def")
    if callable(found) and not isinstance(found, Middleware):
        try:
            signature_of(found).bind()
        except (TypeError, ValueError) as error:
            raise ConfigError(
                f"it cannot be called ({error}); name a function without arguments "
                "that returns the middleware"
            ) from None
        found = found()
    return checked_middleware([found])[0]
