"""`multi_call` for other threads: its arguments are encoded once for all nodes."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from clusterkit.bridge.bridge import BaseBridge
    from clusterkit.names import Duration
    from clusterkit.runtime.send.envelope import Arguments


def multi_call(
    bridge: BaseBridge[Any],
    nodes: Iterable[str] | None,
    name: str,
    handler: object,
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    timeout: Duration | None,
) -> Any:
    """Run `ClusterNode.multi_call` in the node's thread; return what `carry` does."""
    runtime, copier = bridge.thread.runtime, bridge.copier
    event: Any = getattr(handler, "event", handler)
    sent: tuple[Arguments, Mapping[str, Any]]
    try:
        sent = copier.message(event, args, kwargs)
    except ClusterError:  # the answer of each other node has the error
        sent = copier.for_method(args, kwargs)

    async def call(node: str, seconds: float | None) -> Any:
        value = await runtime.outbound.call(node, name, event, *sent, seconds)
        return copier.value(value) if node == runtime.name else value

    there = partial(bridge.node._multi_call, call)  # noqa: SLF001
    return bridge.run(there, nodes, name, event, timeout)
