"""The reaper: forgets members that stay dead, and removes them if configured.

A *forgotten* member is still in the ring and may come back, but nodes stop dialling it
and drop its keys in `node.state`. A node forgets and removes members only while it sees
more than half of the ring alive. Otherwise it may be the one that is cut off, and must
keep dialling to find the others again.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.core.swim import DEAD, SUSPECT
from clusterkit.errors import ClusterError
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood
    from clusterkit.cluster.ring.gossip_ring import GossipRing
    from clusterkit.core.swim import ClaimChange, SwimState
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.cluster")

LOOK: Final = 1.0
"""Seconds between two checks of the dead members."""


class Reaper:
    """Forgets and removes dead members for one node.

    Args:
        liveness: Which members are dead, and since when.
        neighbourhood: Stops dialling forgotten members.
        gossip: The ring from which members are removed.
        runtime: Its configuration has `forget_after` and `remove_after`.
        on_forget: Called when the set of forgotten members has changed.
    """

    def __init__(
        self,
        liveness: SwimState,
        neighbourhood: Neighbourhood,
        gossip: GossipRing,
        runtime: Runtime,
        on_forget: Callable[[], None],
    ) -> None:
        self._liveness = liveness
        self._neighbourhood = neighbourhood
        self._gossip = gossip
        self._runtime = runtime
        self._on_forget = on_forget
        self._forgotten: frozenset[str] = frozenset()
        self._lot = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        return f"<Reaper {sorted(self._forgotten)}>"

    async def run(self) -> None:
        """Check the dead members until cancelled."""
        while True:
            if not self._liveness.gone():
                await self._lot.park()
            await trio.sleep(LOOK)
            self._update_forgotten()
            name = self._next_to_remove()
            if name is not None:
                await self._remove(name)

    def follow(self, turn: ClaimChange) -> None:
        """Take note that a member has changed its state, or was removed."""
        if turn.after.state >= DEAD:
            self._lot.unpark()
        if turn.name in self._forgotten:
            self._update_forgotten()

    def _update_forgotten(self) -> None:
        forgotten = frozenset(self._gone_for(self._runtime.config.forget_after))
        if forgotten == self._forgotten:
            return
        for name in sorted(forgotten - self._forgotten):
            log(logger, logging.INFO, "member_forgotten", peer=name)
        self._forgotten = forgotten
        self._neighbourhood.set_forgotten(forgotten)
        self._on_forget()

    def _gone_for(self, seconds: float) -> list[str]:
        """Return the members that have been dead, or have left, for so many seconds.

        The list is empty while this node does not see more than half of the ring alive.
        """
        known = self._liveness
        if not known.is_majority:
            return []
        until = self._runtime.now() - seconds
        gone = known.gone()
        return [n for n in gone if (s := known.since(n)) is not None and s <= until]

    def _next_to_remove(self) -> str | None:
        """Return the dead member that this node is to remove now, if any.

        The live node whose name sorts first removes the dead members. It removes one at a
        time, so that the majority is counted anew before the next.
        """
        after = self._runtime.config.remove_after
        known = self._liveness
        dead = [n for n in self._gone_for(after) if known.claim(n).state == DEAD]
        alive = (n for n in known.names() if known.claim(n).state <= SUSPECT)
        return min(dead) if dead and min(alive) == self._runtime.name else None

    async def _remove(self, name: str) -> None:
        log(logger, logging.WARNING, "member_removed", peer=name, reason="dead")
        try:
            await self._gossip.remove_dead(name)
        except ClusterError as error:  # the next check tries again
            log(logger, logging.ERROR, "member_not_removed", peer=name, error=error)
