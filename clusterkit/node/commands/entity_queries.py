"""What the actor `_node` tells other nodes about its entities, for their commands."""

from __future__ import annotations

from dataclasses import asdict
from heapq import nsmallest
from typing import TYPE_CHECKING, Any

from clusterkit.cluster.reserved_names import RUNS
from clusterkit.errors import BadArguments, CallError
from clusterkit.node.commands.rows import MAX_HANDLERS
from clusterkit.node.commands.specs.table import MAX_KEYS
from clusterkit.node.overview.serialization import to_plain
from clusterkit.runtime.faults import to_fault
from clusterkit.runtime.process.waiting_messages import mailbox_length

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.actors.server import GenServer
    from clusterkit.node.by_need import HostedKind


def answer_entity_queries(server: GenServer, kinds: Mapping[str, HostedKind]) -> None:
    """Add the handlers. They check their arguments, since a crash would end the actor.

    Args:
        server: The actor `_node`.
        kinds: The kinds that the node hosts, by name.
    """

    @server.on_call("entities")
    async def entities(kind: object, limit: object) -> dict[str, Any]:
        if not (kind is None or type(kind) is str) or type(limit) is not int:
            raise BadArguments("a kind or none, and a number of keys are needed")
        chosen = [k for k in kinds.values() if kind in (None, k.name)]
        waits = server.node._optional.waits(of_others=True)  # noqa: SLF001
        return {
            "kinds": [asdict(k.statistics()) for k in chosen],
            "keys": _keys(chosen[0], min(limit, MAX_KEYS)) if kind and chosen else [],
            "waits": [to_plain(w) for w in waits if kind in (None, *w.kinds)],
        }

    @server.on_call(RUNS)
    async def runs(name: object) -> bool:
        return type(name) is str and runs_here(kinds, name)

    @server.on_call("entity_handlers")
    async def handlers() -> list[dict[str, Any]]:
        return [_handlers(kind) for kind in kinds.values()]

    @server.on_call("expect_entity_cast")
    async def expect_cast(name: object, event: object, args: object) -> object:
        """Return a cast's fault; None if it is valid, False if the entity is not running."""
        if not (type(name) is type(event) is str and type(args) is list):
            raise BadArguments("an entity, an event and a list of arguments are needed")
        kind = kinds.get(name.partition("/")[0])
        activation = None if kind is None else kind.activations.get(name)
        if activation is None or activation.state != "running":
            return False
        try:
            activation.expect_cast(event, args)
        except CallError as error:
            return to_fault(error)
        return None


def runs_here(kinds: Mapping[str, HostedKind], name: str) -> bool:
    """Return whether an entity runs on the host of these kinds."""
    kind = kinds.get(name.partition("/")[0])
    activation = kind.activations.get(name) if kind else None
    return activation is not None and activation.is_running


def _keys(kind: HostedKind, limit: int) -> list[dict[str, Any]]:
    queue = f"{kind.name}/"  # of a pool; it is no worker
    keyed = (a for a in kind.activations.values() if a.name != queue)
    first = nsmallest(limit, keyed, key=lambda a: (-mailbox_length(a), a.name))
    return [
        {
            "key": activation.name.partition("/")[2],
            "state": activation.shown_state,
            "mailbox": mailbox_length(activation),
        }
        for activation in first
    ]


def _handlers(kind: HostedKind) -> dict[str, Any]:
    handlers = list(kind.cls._clusterkit_handlers.items())[:MAX_HANDLERS]  # noqa: SLF001
    decorators = "call", "cast"
    names = {by: [n for n, h in handlers if h.decorator == by] for by in decorators}
    return {"name": kind.name, "is_pool": kind.is_pool, **names}
