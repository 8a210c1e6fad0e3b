"""Records which nodes may start an asyncio loop when an actor needs one.

These are the nodes of `cluster-cli run` and of `clusterkit.blocking`, whose trio run
belongs to clusterkit. Until an `aio.GenServer` starts, such a node has no asyncio loop,
and imports nothing for one. A simulation, which lies in a layer above `aio`, provides its
own loops through `simulated_loop`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import trio

from clusterkit.cluster.platform import Platform

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop  # noqa: TID251 - only its type
    from collections.abc import Callable, Mapping

    from clusterkit.runtime.runtime import Runtime

_hosts: Final[WeakKeyDictionary[Runtime, Any]] = WeakKeyDictionary()

simulated_loop: trio.lowlevel.RunVar[Callable[[], AbstractEventLoop] | None] = (
    trio.lowlevel.RunVar("simulated loop", None)
)
"""Returns the asyncio loop for the current task; None outside of a simulation."""


def may_start_loop(runtime: Runtime) -> bool:
    """Return whether a node was created `with_loop_on_demand`."""
    return runtime in _hosts


def given_loop(runtime: Runtime) -> Any:
    """Return the loop that such a node was given; None if it has to make one."""
    return _hosts[runtime]


def with_loop_on_demand(options: Mapping[str, Any], loop: Any = None) -> dict[str, Any]:
    """Return the options of `create_cluster` for a node that may start an asyncio loop.

    Pass an `InnerLoop` as `loop` if resources of the actors already run in it.
    """
    given: Platform = options.get("platform") or Platform()

    def observe(runtime: Runtime) -> None:
        _hosts[runtime] = loop
        if given.observe is not None:
            given.observe(runtime)

    return {**options, "platform": replace(given, observe=observe)}
