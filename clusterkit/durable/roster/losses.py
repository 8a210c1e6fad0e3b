"""`Losses`: the hosts that this host has lost sight of, until it has voted on them.

A host that has lost its whole network takes all others for dead. When the network returns,
the store often answers before the members do. So the host first dials them again.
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
"""Callers wait during a redial, so a raised `probe_timeout` does not prolong it."""

MAX_REDIALS: Final = 2
"""If so many votes have failed, the next comes as soon as the store answers. Otherwise a store
that is up only for moments would never get one."""

PAUSE: Final = 0.05
"""Seconds between two checks whether the store or a lost host answers."""


class Loss(NamedTuple):
    """When a host was lost, and the kinds that wait for the vote on it."""

    time: float
    kinds: set[str]


class Losses:
    """Collects the losses of one host.

    Attributes:
        open: The losses on which it has not voted yet, by the lost host's name.
        ready: Those of them whose hosts it has dialled in vain.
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
        """Let some kinds wait, unless their host has ended. That keeps stops and kills fast."""
        loss = Loss(trio.current_time(), set() if self.has_ended(node) else kinds)
        self.open[node], self._redials = loss, 0
        self.ready.pop(node, None)
        self._kind_waits.update(self._kind_waits.kinds | loss.kinds)
        if self._may_return(node):
            self._kind_waits.begin_redial()

    def close(self, voted: Mapping[str, Loss]) -> None:
        """Forget the losses of a vote. A host may have returned and been lost again since."""
        self.open = {n: loss for n, loss in self.open.items() if voted.get(n) != loss}
        self.ready = {n: loss for n, loss in self.ready.items() if n in self.open}

    def away(self) -> list[str]:
        """Return the members that it has dialled in vain, and has not seen since.

        One that an operator has removed stays until the vote ends, which may need this host's word.
        """
        removed = {
            node for node in self.ready if self._directory.state_of(node) is None
        }
        self._away = {n for n in self._away if n in removed or self._may_return(n)}
        return sorted(self._away)

    def has_ended(self, node: str) -> bool:
        """Return whether a host has said goodbye, or its port is closed."""
        link = self._runtime.kernel.peers.get(node)
        is_closed = link is not None and link.port_closed_at is not None
        return self._directory.state_of(node) == "left" or (
            is_closed and trusts_closed_ports(self._runtime.config)
        )

    async def redial(self) -> None:
        """Give the lost hosts a chance to return; then their losses are `ready`."""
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
        """Wait briefly; longer for a host that answers, until it has refuted its death."""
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
            # One that is alive, but still not seen, has come back without entities.
            is_alive = self._directory.state_of(link.name) == "alive"
            return trio.current_time() < until or bool(has_answered and not is_alive)

        with AwakeTimeout(config.dead_after):
            while any(map(is_awaited, links)):  # noqa: ASYNC110 - no event
                await trio.sleep(PAUSE)

    def _may_return(self, node: str) -> bool:
        is_member = self._directory.state_of(node) is not None
        return (
            is_member and node not in self._directory.seen and not self.has_ended(node)
        )
