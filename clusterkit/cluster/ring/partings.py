"""Partings: whether a node that left its ring, or was removed, stays alone.

A removal ends one run of a node: the process that was removed stays alone. If it
happened before this process started, or before any member listed it, the process is a
new one and looks for its ring. It also looks for its ring if `remove_after` has removed
it, and no operator.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.core.ring.effects import RemovedFromRing

if TYPE_CHECKING:
    from clusterkit.core.ring.effects import Effect
    from clusterkit.core.ring.membership import Membership
    from clusterkit.runtime.runtime import Runtime

NEW: Final = 5.0
"""Seconds after its start in which a process may be removed in place of the one before
it."""


class Partings:
    """The rings that this node has parted with, and which of them keep it alone."""

    def __init__(self, membership: Membership, runtime: Runtime) -> None:
        self._membership = membership
        self._runtime = runtime
        # Departures before this node last joined or had others. One ring can have several.
        self._earlier = membership.parted
        self._began = trio.current_time()
        self._is_listed = False  # by another member, in this run of the node
        self._is_removed = False  # since the last `dismiss`

    def __repr__(self) -> str:
        return f"<Partings {len(self._membership.parted)}>"

    @property
    def stays_alone(self) -> bool:
        """Whether this process has parted with its ring, and met nobody since."""
        if not self._membership.alone:
            self.dismiss()
        return not self._membership.parted <= self._earlier

    def dismiss(self) -> None:
        """Let no parting so far keep this node alone."""
        self._earlier = self._membership.parted
        self._is_removed = False

    def follow(self, todo: list[Effect]) -> bool:
        """Take note of the effects of a message.

        Returns:
            Whether this node was removed as dead, and has to meet the sender again.
        """
        removal = next((e for e in todo if isinstance(e, RemovedFromRing)), None)
        if removal is None:
            if not self._membership.alone:
                self._is_listed = True
                self.dismiss()
            elif not self._is_removed:  # it may have declined an outdated answer
                self.dismiss()
            return False
        self._is_removed = True
        own_name = removal.by == self._membership.name
        if own_name or not self._is_listed or self._began_after(removal):
            self.dismiss()
        self._is_listed = False
        return own_name

    def _began_after(self, removal: RemovedFromRing) -> bool:
        """Return whether the node was removed before this process started.

        A removal in the first seconds counts as earlier, too, if the node that decided
        it was never connected to this process: it may not have known about it.
        """
        uptime = trio.current_time() - self._began - removal.age
        if uptime < 0:
            return True
        link = self._runtime.kernel.peers.get(removal.by)
        return uptime < NEW and (link is None or link.reconnects < 0)
