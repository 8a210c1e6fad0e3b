"""Follows the members through a node whose release has no actor for clients.

It has the commands of `cluster-cli`, which are asked again and again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.cluster.reserved_names import COMMAND
from clusterkit.errors import ProtocolError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from clusterkit.runtime.runtime import Runtime

EVERY: Final = 2.0
"""Seconds between two questions."""


async def followed_by_commands(runtime: Runtime, node: str) -> AsyncIterator[list[Any]]:
    """Yield the members in the form of `ClientServer.members`, without end.

    Raises:
        ClusterError: The node does not answer.
    """

    async def ask(command: str) -> Any:
        return await runtime.call(node, COMMAND, command, (), {}, None)

    factors = await ask("inspect")
    while True:
        weights, members = await ask("weights"), await ask("members")
        try:
            rows = [
                [m["id"], m["host"], m["port"], weights[m["id"]], m["state"]]
                for m in members
                if m["id"] in weights
            ]
            yield ["ring" if rows else "", factors["rfactor"], factors["pfactor"], rows]
        except (TypeError, LookupError) as error:
            raise ProtocolError(f"the answer of {node} is not valid") from error
        await trio.sleep(EVERY)
