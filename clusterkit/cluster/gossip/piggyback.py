"""Piggyback: anti-entropy on the Pings and Pongs that an idle link carries anyway.

Between members each Ping and Pong has two more fields: one hash of all data that members keep
equal, and whether the sender has chosen the receiver as a neighbour. A round would
exchange the same facts, so an idle cluster needs no rounds. SWIM spreads its updates in
this way.

A busy link has few Pings. Then no recent hash is known, and rounds run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood

RECENT: Final = 1.5
"""Gossip intervals for which a member's hash stands in for a round. By default the next
hash comes after one interval and a round trip."""


class PiggybackedHashes:
    """The hashes that members have sent with their Pings and Pongs.

    Args:
        own_hash: Returns the hash of this node's data.
        neighbourhood: Knows the members, and learns which have chosen this node.
        interval: Seconds between two rounds of anti-entropy.
    """

    def __init__(
        self, own_hash: Callable[[], int], neighbourhood: Neighbourhood, interval: float
    ) -> None:
        self._own_hash = own_hash
        self._neighbourhood = neighbourhood
        self._lifetime = RECENT * interval
        self._received: dict[str, tuple[int, float]] = {}  # the hash and its expiry
        neighbourhood.on_change(self._keep_to_members)

    def __repr__(self) -> str:
        return f"<PiggybackedHashes of {len(self._received)}>"

    def fields_for(self, peer: str) -> tuple[int, ...]:
        """See `Piggyback`. A node that is not a member gets no fields."""
        if not self._neighbourhood.is_member(peer):
            return ()
        return self._own_hash(), self._neighbourhood.keeps_link_to(peer)

    def receive(self, peer: str, fields: list[Any], now: float) -> bool:
        """See `Piggyback`. Invalid fields count as none."""
        if (
            len(fields) < 2
            or type(fields[0]) is not int
            or not self._neighbourhood.is_member(peer)
        ):
            return False
        self._received[peer] = fields[0], now + self._lifetime
        if fields[1] is not True:
            return False
        self._neighbourhood.record_chooser(peer)
        return True

    def agrees(self, peer: str, now: float) -> bool:
        """Return whether a member has recently sent the hash that this node has now."""
        theirs, expiry = self._received.get(peer, (None, now))
        return now < expiry and theirs == self._own_hash()

    def differing_peers(self, now: float) -> list[str]:
        """Return the chosen neighbours that have recently sent another hash."""
        own = self._own_hash()
        return [
            peer
            for peer, (theirs, expiry) in self._received.items()
            if theirs != own
            and now < expiry
            and self._neighbourhood.keeps_link_to(peer)
        ]

    def _keep_to_members(self) -> None:
        is_member = self._neighbourhood.is_member
        self._received = {p: r for p, r in self._received.items() if is_member(p)}
