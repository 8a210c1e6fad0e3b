"""`Isolation`: a node that knows of other nodes, and reaches none of them.

Such a node logs a warning. If it has just started, it is also not ready, so that a rollout
stalls at the first node with a wrong cookie, an expired certificate or a blocked port. That
wait ends for good when the node reaches another, when its sources have answered or failed
and no process is at any of their addresses, or after `LONGEST_WAIT`.

A machine that is switched off is as silent as a blocked port. So silence makes a node wait
only if its state file says that it had a link at the end of its last run.
"""

from __future__ import annotations

import logging
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.core.swim import LEFT
from clusterkit.errors import NodeDown
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.cluster.joining.auto_join import AutoJoin
    from clusterkit.cluster.joining.candidates import JoinTarget
    from clusterkit.cluster.ring.effects import RingEffects
    from clusterkit.cluster.ring.gossip_ring import GossipRing
    from clusterkit.core.swim import SwimState
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link

logger = logging.getLogger("clusterkit.cluster")

LONGEST_WAIT: Final = 120.0
"""Seconds after its start at which a node is ready, although it reaches no other."""

FIRST_ADDRESSES: Final = 1.0
"""Seconds after its start for which a node waits for addresses from sources that make no
look-ups, such as beacons."""

LOG_AFTER: Final = 10.0
"""Seconds of isolation before the first log line. Each further pause is twice as long."""


class Isolation:
    """Finds out whether a node reaches any of its members, seeds and found addresses.

    Args:
        effects: Saves whether the node serves alone.

    Attributes:
        is_waiting: Whether the node is not ready yet, because it has reached no other.
            Any thread may read it.
    """

    def __init__(
        self,
        kernel: Kernel,
        gossip: GossipRing,
        liveness: SwimState,
        effects: RingEffects,
    ) -> None:
        self._kernel = kernel
        self._gossip = gossip
        self._liveness = liveness
        self._effects = effects
        self._discovery: AutoJoin | None = None
        self._began = inf
        self._company = ""  # the node that the last check has found connected
        self.is_waiting = True
        self._quiet_since, self._pause = trio.current_time(), LOG_AFTER

    def __repr__(self) -> str:
        return f"<Isolation waiting={self.is_waiting}>"

    def begin(self, discovery: AutoJoin | None) -> None:
        """Note that the node now looks for the others. Without sources, `discovery` is None."""
        self._discovery = discovery
        self._began = self._quiet_since = trio.current_time()
        self.update()

    def update(self) -> None:
        """Clear `is_waiting` once the node has no reason left to wait."""
        age = trio.current_time() - self._began
        if self.is_waiting and age >= 0:
            is_early = self._discovery is not None and (
                age < FIRST_ADDRESSES or self._discovery._awaits_source()  # noqa: SLF001
            )
            self.is_waiting = (
                age < LONGEST_WAIT
                and not self._connected()
                and (is_early or any(self._may_run(to) for _, to in self._unreached()))
            )

    def check(self) -> None:
        """Update `is_waiting`, and save and log isolation. Call it a few times a second."""
        now = trio.current_time()
        # This is nearly always the case.
        if self._company and self._kernel.is_connected(self._company):
            self._quiet_since = now
            return
        self.update()
        is_waiting = self.is_waiting
        company = self._connected()
        self._company, is_isolated = "" if is_waiting else company, not company
        if not is_isolated or (not is_waiting and self._expects_company()):
            self._effects.set_isolated(is_isolated=is_isolated)
        if not is_isolated or (first := next(self._unreached(), None)) is None:
            self._quiet_since, self._pause = now, LOG_AFTER
        elif now - self._quiet_since >= self._pause:
            self._quiet_since, self._pause = now, 2 * self._pause
            peer, to = first
            error = "see seed_not_met" if to is None else to.failure or "no answer yet"
            fields = {"peer": peer, "error": error, "waits": is_waiting}
            log(logger, logging.WARNING, "no_node_reached", **fields)

    def _names(self) -> list[str]:
        """Return the members and seeds that this node dials."""
        seeds = (seed.id for seed in self._gossip.seeking)
        names = *self._effects.neighbourhood.neighbours(), *seeds
        return [name for name in names if name != self._kernel.me.name]

    def _expects_company(self) -> bool:
        return self._gossip.seeks_company and bool(self._discovery or self._names())

    def _connected(self) -> str:
        """Return a member or seed with which this node has a session, or ""."""
        return next(filter(self._kernel.is_connected, self._names()), "")

    def _unreached(self) -> Iterator[tuple[object, Link | JoinTarget | None]]:
        """Yield the nodes that may be running, each with what its dials have found."""
        if self._expects_company():
            for name in self._names():
                if self._liveness.claim(name).state != LEFT:
                    yield name, self._kernel.peers.get(name)
            if self._discovery is not None:
                unmet = self._discovery._unmet()  # noqa: SLF001
                yield from ((found.address, found) for found in unmet)

    def _may_run(self, to: Link | JoinTarget | None) -> bool:
        if to is None:  # not dialled yet
            return True
        is_off = self._effects.is_isolated and isinstance(to.failure, NodeDown)
        return not (to.has_no_listener or is_off)
