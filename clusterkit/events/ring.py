"""Events about the ring and its members."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.events.base import Event
from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from clusterkit.core import HashRing
    from clusterkit.core.ring.cause import Cause
    from clusterkit.names import NodeInfo


@frozen
class RingChanged(Event):
    """A member, a weight or an address changed, by this node or another."""

    old: HashRing
    """The ring before the change; the same as `new` of the previous event."""

    new: HashRing
    """The ring after the change."""

    cause: Cause
    """What changed the ring."""


@frozen
class RingEntry:
    """The entry of a member in one node's view of the ring, for `RingConflict`."""

    node: NodeInfo | None
    """The member's address; None if it was removed."""

    weight: int
    """Its number of ring positions; for a removed member the number that it had."""


@frozen
class RingConflict(Event):
    """Two nodes changed the same entry at the same time; one of the changes wins."""

    peer: str
    """The node whose state contains the other change."""

    ours: RingEntry
    """This node's entry."""

    theirs: RingEntry
    """The peer's entry."""

    member: str = ""
    """The name of the member that the entry is about."""


@frozen
class Left(Event):
    """This node has left its ring; logged as `left_ring`."""

    told: str | None = None
    """The member that acknowledged it. None if no member could be reached: they learn
    it the next time they exchange messages with this node."""


@frozen
class Removed(Event):
    """Another node removed this node from its ring; logged as `removed_from_ring`.

    This node is alone now.
    """

    by: str
    """The node that removed it."""
