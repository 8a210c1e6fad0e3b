"""The latest incarnation of each node, as far as a ring remembers it.

Each operation in the ring has a stamp with its writer's name and incarnation. So a node
that restarts still knows which processes of other nodes have run, and recognises an old
one that hung meanwhile.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.core.validation import MAX_INCARNATION

if TYPE_CHECKING:
    from clusterkit.core.ring.membership import Membership
    from clusterkit.core.ring.registers import Registers


class IncarnationMemory:
    """Finds the latest incarnations in the stamps of a ring.

    Args:
        membership: This node's membership in the ring.
    """

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._entries: Registers | None = None
        self._latest: dict[str, int] = {}

    def __repr__(self) -> str:
        return f"<IncarnationMemory of {len(self._latest)} nodes>"

    def latest(self, name: str) -> int:
        """Return the latest incarnation in which a node wrote a stamp, 0 for none.

        A node cannot exceed the last possible incarnation, so a stamp with that, which
        is an error, does not count.
        """
        entries = self._membership.state.entries
        if entries is not self._entries:
            self._latest = _latest_of(entries)
            self._entries = entries
        return self._latest.get(name, 0)


def _latest_of(entries: Registers) -> dict[str, int]:
    latest: dict[str, int] = {}
    for entry in entries.values():
        for stamp in (entry.member, entry.record.stamp):
            if latest.get(stamp.name, 0) < stamp.incarnation < MAX_INCARNATION:
                latest[stamp.name] = stamp.incarnation
    return latest
