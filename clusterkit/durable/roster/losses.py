"""`Losses`: the hosts that this host has lost sight of, until it has voted on them.

A host that has lost its whole network takes all others for dead. When the network returns,
the store often answers before the members do. So the host dials the lost members again
before it votes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.cluster.membership.failure_detector import trusts_closed_ports
from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.entities.host import EntityHost
    from clusterkit.net.link import Link

LONGEST_REDIAL: Final = 0.5
"""The most seconds to wait for a lost host to answer a redial. Callers are blocked
meanwhile, so this caps the wait even if `probe_timeout` is raised."""

MAX_REDIALS: Final = 2
"""After this many redials whose vote has failed, the host skips the redial, and votes as
soon as the store answers. Otherwise it could never vote on a store that is up only for
moments."""

PAUSE: Final = 0.05
"""Seconds between two checks whether the store or a lost host answers."""


class Loss(NamedTuple):
    """When a host was lost, and the kinds that wait for the vote on that loss."""

    time: float
    kinds: set[str]


class Losses:
    """Collects the losses of one host.

    Attributes:
        open: The losses on which it has not voted yet, by the lost host's name.
        ready: The open losses whose hosts it has redialled without success. They are ready
            for the vote.
    """

    def __init__(self, host: EntityHost) -> None:
        self.open: dict[str, Loss] = {}
        self.ready: dict[str, Loss] = {}
        self._away: set[str] = set()
        self._redials = 0
        self._runtime, self._directory = host.runtime, host.directory
        self._kind_waits, self._database = host.kind_waits, host.store.database()

    def __repr__(self) -> str:
        return f"<Losses {sorted(self.open)}>"

    @property
    def kinds(self) -> set[str]:
        """The kinds that wait for a vote."""
        return {kind for loss in self.open.values() for kind in loss.kinds}

    def add(self, node: str, kinds: set[str]) -> None:
        """Record the loss of a host, and make `kinds` wait for the vote.

        No kind waits if the lost host is known to have stopped. That keeps the takeover
        fast after a shutdown or a killed process.
        """
        loss = Loss(trio.current_time(), set() if self.has_ended(node) else kinds)
        self.open[node], self._redials = loss, 0
        self.ready.pop(node, None)
        self._kind_waits.update(self._kind_waits.kinds | loss.kinds)
        if self._may_return(node):
            self._kind_waits.begin_redial()

    def close(self, voted: Mapping[str, Loss]) -> None:
        """Forget the losses that were voted on, but keep any newer loss of the same host."""
        self.open = {n: loss for n, loss in self.open.items() if voted.get(n) != loss}
        self.ready = {n: loss for n, loss in self.ready.items() if n in self.open}

    def away(self) -> list[str]:
        """Return the members that this host has redialled in vain, and has not seen since.

        A member that an operator has removed stays in the list until the vote ends, because
        other hosts may need to find the loss in this host's row.
        """
        removed = {
            node for node in self.ready if self._directory.state_of(node) is None
        }
        self._away = {n for n in self._away if n in removed or self._may_return(n)}
        return sorted(self._away)

    def has_ended(self, node: str) -> bool:
        """Return whether a host has announced its shutdown, or its port is closed."""
        link = self._runtime.kernel.peers.get(node)
        is_closed = link is not None and link.port_closed_at is not None
        return self._directory.state_of(node) == "left" or (
            is_closed and trusts_closed_ports(self._runtime.config)
        )

    async def redial(self) -> None:
        """Dial the lost hosts again; afterwards their losses are `ready` for the vote."""
        losses = dict(self.open)
        if any(map(self._may_return, losses)):
            while not await self._database.probe():
                self._kind_waits.begin_redial()
                await trio.sleep(2 * PAUSE)
            self._redials += 1
            if self._redials <= MAX_REDIALS:
                await self._dial(losses)
        if not any(map(self._may_return, self.open.keys() - losses.keys())):
            self._kind_waits.end_redial()
        self.ready = {n: loss for n, loss in self.open.items() if losses.get(n) == loss}
        self._away.update(self.ready)

    async def _dial(self, losses: Mapping[str, Loss]) -> None:
        """Dial the lost hosts, and wait briefly for them.

        If a host answers, wait longer, until it has refuted the report of its death.
        """
        config, peers = self._runtime.config, self._runtime.kernel.peers
        links = [link for node in losses if (link := peers.get(node))]
        for link in links:
            if link.address is not None:
                link.dial_next(link.address)
        until = trio.current_time() + min(config.probe_timeout, LONGEST_REDIAL)

        def is_awaited(link: Link) -> bool:
            if not self._may_return(link.name):
                return False
            session = link.connection and link.connection.session
            has_answered = session and session.last_received > losses[link.name].time
            # A node that is alive but still not seen as a host has come back without
            # entities, so do not wait for it.
            is_alive = self._directory.state_of(link.name) == "alive"
            return trio.current_time() < until or bool(has_answered and not is_alive)

        with AwakeTimeout(config.dead_after):
            while any(map(is_awaited, links)):  # noqa: ASYNC110 - there is no event to wait for
                await trio.sleep(PAUSE)

    def _may_return(self, node: str) -> bool:
        is_member = self._directory.state_of(node) is not None
        return (
            is_member and node not in self._directory.seen and not self.has_ended(node)
        )
