"""`Losses`: tracks each host that has disappeared, until this host has voted on that loss.

When another host disappears, either of the two may be the one that is cut off. So this host
*votes*: it checks whether at least half of the working hosts are on its side (see
`decision.py`). Until then it *waits*: it resumes no interrupted task of the kinds that the
two hosts share.

Before the vote, this host *redials* the lost hosts, that is, tries to connect to them
again. The reason is that a host whose own network fails takes all others for dead. When its
network returns, the store often answers before the other hosts do. A vote at that moment
would count hosts as lost that are about to return.

A host that has shut down, or whose port is closed, is known to have ended. A takeover from
it does not wait for a vote.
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
"""A redial waits `probe_timeout` for a lost host to answer, but at most this many seconds.
The cap exists because entities of the waiting kinds cannot start during a redial, so their
callers are blocked."""

MAX_REDIALS: Final = 2
"""The most redials after each new loss. If a vote fails with a `StoreError`, the host
redials and votes again. But a store that is up only for moments may be down again after
every redial. So after this many redials, the host votes as soon as the store answers."""

PAUSE: Final = 0.05
"""Seconds between two checks whether the store or a lost host answers."""


class Loss(NamedTuple):
    """When a host was lost, and the kinds that wait for the vote on that loss."""

    time: float
    kinds: set[str]


class Losses:
    """Collects the losses of one host.

    Attributes:
        open: The losses whose vote has not ended yet, by the name of the lost host.
        ready: The open losses that can be voted on, because their redial is over or was
            skipped. The lost host may have returned meanwhile.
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
        """Return the lost hosts that may still return, for the field `lost` of this host's row.

        A host is listed from the end of its redial until it is seen again, or is known to
        have stopped. If an operator removes it from the ring, it stays listed only until
        this host's vote ends. Other hosts need the entry to count this host on their side.
        """
        removed = {
            node for node in self.ready if self._directory.state_of(node) is None
        }
        self._away = {n for n in self._away if n in removed or self._may_return(n)}
        return sorted(self._away)

    def has_ended(self, node: str) -> bool:
        """Return whether a host is known to have stopped.

        That is so if it has announced its shutdown, or if its port is closed and
        `trusts_closed_ports` accepts that as proof.
        """
        link = self._runtime.kernel.peers.get(node)
        is_closed = link is not None and link.port_closed_at is not None
        return self._directory.state_of(node) == "left" or (
            is_closed and trusts_closed_ports(self._runtime.config)
        )

    async def redial(self) -> None:
        """Wait until the store answers, dial the lost hosts, and mark the losses as `ready`.

        The wait and the dial are skipped if none of the lost hosts can return.
        """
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

        A host that answers still counts as dead until it has told the ring that it is
        alive. So wait longer for such a host, up to `dead_after`.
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
            # The node is not among the seen hosts. If the ring lists it as alive anyway, it
            # has come back without hosting entities, so do not extend the wait for it.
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
