"""Chooses the side of a partition that a client uses.

A node cannot tell whether the others are dead or it is cut off. A client that reaches both
sides can. It prefers a side that has hosts and reaches the store, and then the larger one.
In a tie it stays where it is.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.cluster.reserved_names import CLIENTS
from clusterkit.errors import ClusterError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from clusterkit.client.view import MemberSnapshot
    from clusterkit.names import NodeInfo
    from clusterkit.runtime.runtime import Runtime

LATE_ANSWER_WAIT: Final = 0.2
"""Seconds to wait for further answers after one from the best possible side."""


class Choice(NamedTuple):
    """The result of `choose_side`.

    Attributes:
        better: A node on a better side; None if none has answered.
        is_cut_off: Whether the present side has neither the store nor a majority.
    """

    better: NodeInfo | None = None
    is_cut_off: bool = False


async def choose_side(
    runtime: Runtime,
    name: str,
    seen: MemberSnapshot,
    others: Sequence[NodeInfo],
    ask: Callable[[NodeInfo], Awaitable[MemberSnapshot | None]],
) -> Choice:
    """Compare the side of a node with those of others.

    Args:
        runtime: Calls the nodes.
        name: The node that the client follows.
        seen: The members as it sees them.
        others: The nodes to ask. In a tie the first one is chosen.
        ask: Returns the members as a node sees them; None without an answer.
    """
    ranks: dict[str, tuple[bool, int]] = {}

    async def rank(node: str, side: MemberSnapshot) -> bool:
        can_work = bool(side.hosts) and not await _lacks_store(runtime, node)
        ranks[node] = can_work, len(side.present)
        return can_work

    async def rank_other(node: NodeInfo) -> None:
        side = await ask(node)
        if side is None or not _is_other_side(side, name, seen):
            return
        if await rank(node.id, side) and side.has_majority:
            scope.deadline = min(scope.deadline, trio.current_time() + LATE_ANSWER_WAIT)

    if seen.has_majority and (await rank(name, seen) or not seen.hosts):
        return Choice()
    async with trio.open_nursery() as nursery:
        scope = nursery.cancel_scope
        if not (seen.has_majority or seen.is_alone):
            nursery.start_soon(rank, name, seen)
        for node in others:
            if node.id not in seen.present:
                nursery.start_soon(rank_other, node)
    own = ranks.get(name, (False, 0))
    better = [node for node in others if ranks.get(node.id, own) > own]
    if better:
        return Choice(max(better, key=lambda node: ranks[node.id]))
    lacks_store = bool(seen.hosts) and not own[0]
    return Choice(is_cut_off=lacks_store and not (seen.has_majority or seen.is_alone))


def _is_other_side(side: MemberSnapshot, name: str, seen: MemberSnapshot) -> bool:
    """Return whether a client that follows the node `name` may turn to `side`."""
    if side.is_alone:  # it can replace only a lone node without keys, as after `remove`
        return bool(side.hosts) and seen.is_alone and not seen.hosts
    # A node that counts `name` as alive sees no partition, so it is on no other side.
    return seen.is_alone or name not in side.present


async def _lacks_store(runtime: Runtime, node: str) -> bool:
    """Return whether a node has lost its store."""
    timeout = runtime.config.store_timeout
    try:
        return await runtime.call(node, CLIENTS, "lacks_store", (), {}, timeout) is True
    except ClusterError:  # it waits for the store, or is of no use for another reason
        return True
