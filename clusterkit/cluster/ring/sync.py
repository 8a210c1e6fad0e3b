"""Keeps the ring equal on all members.

Anti-entropy compares a hash of the whole ring. If it differs, this node sends a digest,
and the rules of the ring's gossip (`core/`) decide what follows. A node that does not
answer anti-entropy calls gets a digest as well: it may be in another ring by now, or
believe that this node is.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.ring.effects import RingEffects
    from clusterkit.core.ring.membership import Membership


class RingSync:
    """Exchanges the ring with other members; a `Sync`.

    Args:
        wall_clock: Returns the seconds since 1970.
    """

    def __init__(
        self,
        membership: Membership,
        effects: RingEffects,
        wall_clock: Callable[[], float],
    ) -> None:
        self.neighbourhood = effects.neighbourhood
        self._membership = membership
        self._effects = effects
        self._wall_clock = wall_clock

    def __repr__(self) -> str:
        return f"<RingSync {self.hash:016x}>"

    @property
    def hash(self) -> int:
        """See `Sync`."""
        return self._membership.hash

    def tidy(self) -> None:
        """Forget old removals, and the links to nodes that are gone."""
        self._effects.stray_links.sweep()
        todo = self._membership.expire(self._wall_clock())
        if todo and self._effects.is_announced:
            self._effects.submit(todo)

    async def step(self, peer: str) -> tuple[Any, ...] | None:
        """Send a digest to a member; the answers to it need no further steps."""
        self.send_digest(peer)
        return None

    def send_digest(self, peer: str) -> None:
        """Send a member a digest of the ring. It answers if its own ring differs."""
        if self._effects.is_announced and self._effects.name:
            self._effects.submit(self._membership.greet(peer))
