"""Makes the instances of an actor from what `start` was given."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.actors.server import GenServer
from clusterkit.actors.typecheck.handlers import check_arguments
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.runtime import S


def as_factory(
    server: Callable[..., S] | S, args: tuple[Any, ...], kwargs: dict[str, Any]
) -> Callable[[], S]:
    """Return a function that makes the instance, or returns the one that was given.

    Raises:
        ConfigError: `server` is neither an instance nor callable.
    """
    if isinstance(server, GenServer):
        return lambda: server
    if not callable(server):
        raise ConfigError(f"an actor is a GenServer class or instance, not {server!r}")
    return partial(server, *args, **kwargs) if args or kwargs else server


def checked_instance(factory: Callable[[], S]) -> S:
    """Return a new instance that refuses arguments which do not fit."""
    server = factory()
    if isinstance(server, GenServer):  # otherwise `Process` says so
        check_arguments(server)
    return server
