"""Makes the instances of an actor from what `start` was given, and checks them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.actors.classes.class_options import (
    check_settings,
    has_settings,
    settings_of,
)
from clusterkit.actors.restoring import read_annotations
from clusterkit.actors.runner import ON_TRIO
from clusterkit.actors.server import GenServer
from clusterkit.actors.tasks.methods import check_durable_tasks
from clusterkit.actors.typecheck.handlers import check_arguments
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.runtime import Runtime, S

_DEFAULTS = settings_of(GenServer)  # taken before a program can change them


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
    if isinstance(server, GenServer):  # otherwise `check_instance` says so
        check_arguments(server)
    return server


def check_instance(server: object, runtime: Runtime) -> None:
    """Check that a new instance can run as an actor of a node.

    Raises:
        ConfigError: It is no `GenServer`, one of its class attributes is not valid, or it
            needs another kind of node.
    """
    if not isinstance(server, GenServer):
        raise ConfigError(
            f"a {type(server).__name__} is not a GenServer, so it cannot be an "
            "actor; let its class inherit from clusterkit.GenServer"
        )
    if not has_settings(server, _DEFAULTS):
        check_settings(server, type(server))
    if server._clusterkit_unread:  # noqa: SLF001
        read_annotations(type(server))
    if type(server)._clusterkit_tasks:  # noqa: SLF001
        check_durable_tasks(type(server))
    if type(server)._clusterkit_runner is not ON_TRIO:  # noqa: SLF001
        type(server)._clusterkit_runner.check(type(server), runtime)  # noqa: SLF001
