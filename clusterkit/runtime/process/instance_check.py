"""Checks that an object can run as an actor of a node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.class_options import check_settings, has_settings, settings_of
from clusterkit.actors.runner import ON_TRIO
from clusterkit.actors.server import GenServer
from clusterkit.actors.tasks.methods import check_durable_tasks
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from clusterkit.runtime.runtime import Runtime

_DEFAULTS = settings_of(GenServer)  # taken before a program can change them


def check_instance(server: object, runtime: Runtime) -> None:
    """Check a new instance.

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
    if type(server)._clusterkit_tasks:  # noqa: SLF001
        check_durable_tasks(type(server))
    if type(server)._clusterkit_runner is not ON_TRIO:  # noqa: SLF001
        type(server)._clusterkit_runner.check(type(server), runtime)  # noqa: SLF001
