"""What a node that shuts down has told a sender: which of its actors have ended.

It returns the casts for them in Refused records, and last sends a Choke for `ALL`. The
rules are in docs/internals/wire-protocol.md, section 8.4.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

ALL: Final = "*"
"""The actor of the Choke which says that all named actors have ended."""

LEAVE: Final = "leave"
"""The policy of that Choke if the node leaves the ring, so no next run is expected."""

RESTART_TIME: Final = 30.0
"""Seconds for which a node is expected back after its orderly end, and for which its next
run keeps casts for actors that have not started yet."""


def is_named_actor(actor: str) -> bool:
    """Return whether a name is neither an entity's nor one of the node's own."""
    return not actor.startswith("_") and "/" not in actor


class PeerEnding:
    """The shutdown of a peer, as far as it has come.

    Attributes:
        returned: How many casts have come back, by actor.
        pieces: The first bytes of a cast that is coming back.
        is_complete: Whether all named actors have ended.
    """

    def __init__(self) -> None:
        self.returned: Counter[str] = Counter()
        self.pieces = bytearray()
        self.is_complete = False

    def has_ended(self, actor: str) -> bool:
        """Return whether casts for an actor have to wait for the peer's next run."""
        return actor in self.returned or (self.is_complete and is_named_actor(actor))
