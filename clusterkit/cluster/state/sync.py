"""Keeps the keys of `node.state` equal on all members.

A change spreads as a rumour (`gossip.rumours`). In a mesh the node that writes sends it
to all others; in a larger ring nodes pass it on to their neighbours. Anti-entropy finds
what a rumour missed, and `state.reconciliation` repairs it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.cluster.gossip.rumours import Rumours
from clusterkit.cluster.reserved_names import STATE
from clusterkit.cluster.state.reconciliation import MAX_NODES, ROOM, Reconciliation
from clusterkit.core.state_validation import plain_parts, read_digest

if TYPE_CHECKING:
    from collections.abc import Mapping
    from random import Random

    from clusterkit.cluster.gossip.background import Background
    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.core.replica import Part, Summary
    from clusterkit.runtime.runtime import Runtime


class StateSync:
    """Exchanges keys with other members; a `Sync`.

    Args:
        store: This node's copies of all keys.
        background: Runs a task for each neighbour with unsent changes.
        neighbourhood: Knows the neighbours and the members.
        rng: Jitter, so that nodes do not send in step.
    """

    def __init__(
        self,
        store: StateStore,
        runtime: Runtime,
        background: Background,
        neighbourhood: Neighbourhood,
        rng: Random,
    ) -> None:
        self.rumours: Rumours[Summary] = Rumours(background, rng, self._send)
        self._store = store
        self._reconciliation = Reconciliation(store, self._call)
        self._runtime = runtime
        self._neighbourhood = neighbourhood
        store.changed = self.queue_update
        neighbourhood.on_change(store.keep_to_members)

    def __repr__(self) -> str:
        return f"<StateSync {self.rumours!r}>"

    @property
    def hash(self) -> int:
        """See `Sync`."""
        return self._store.known.hashes.hash

    def tidy(self) -> None:
        """Delete expired keys."""
        self._store.tidy()

    def queue_update(self, before: Mapping[str, Summary], by: str) -> None:
        """Queue changed nodes' keys for the neighbours.

        Args:
            before: The nodes whose keys changed, each with its previous summary: what a
                neighbour is thought to have.
            by: The node that sent the changes; they are not sent back to it.
        """
        if by != self._runtime.name and self._neighbourhood.is_mesh:
            return  # the node that wrote it sends it to all others itself
        for peer in self._neighbourhood.reachable():
            if peer != by:
                self.rumours.add(peer, before)

    async def wait_sent(self) -> None:
        """Wait until the neighbours have this node's latest keys.

        Neighbours to which sending fails are not waited for.

        Cancellation:
            Ends the wait only.
        """
        own = self._store.known.own.summary.extent
        await self.rumours.wait_sent(
            self._runtime.name, lambda known: known.extent >= own
        )

    async def step(self, peer: str) -> tuple[Any, ...] | None:
        """Exchange keys with a member once; see `Sync`."""
        return await self._reconciliation.step(peer)

    async def _send(self, peer: str, unsent: dict[str, Summary]) -> dict[str, Summary]:
        parts = self._store.known.parts_for(unsent, ROOM)
        if not parts:
            return {}
        answer = await self._call(peer, "tell", plain_parts(parts))
        lacks = read_digest(answer, MAX_NODES)
        # If the peer's summary of a node is the same as before, it has rejected the changes.
        again = {n: known for n, known in lacks.items() if known != unsent.get(n)}
        return again | self._still_unsent(unsent, parts)

    def _still_unsent(
        self, unsent: dict[str, Summary], parts: list[Part]
    ) -> dict[str, Summary]:
        """Return the nodes whose changes did not all fit into the message."""
        sent = {part.name: part for part in parts}
        left = {name: known for name, known in unsent.items() if name not in sent}
        for name, part in sent.items():
            replica = self._store.known.replica(name)
            if replica is not None and replica.version > part.version:
                left[name] = replica.summary._replace(
                    version=part.version, floor=part.floor
                )
        return left

    async def _call(self, peer: str, event: str, *args: Any) -> Any:
        timeout = self._runtime.config.call_timeout
        return await self._runtime.call(peer, STATE, event, args, {}, timeout)
