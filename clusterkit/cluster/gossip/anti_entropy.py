"""Anti-entropy: each round, compare hashes with one member and repair what differs.

A round starts once per `gossip_interval` with one member (`Neighbourhood.partner`), and
when a link to a member comes up (`_needs_round`). If all hashes are equal, the round is a
single call. Otherwise the `Sync` of each kind of data that differs repairs it: the
ring, `node.state`, or the claims of the failure detector.

If that member's Pings or Pongs show that it has the same data (`piggyback.py`), the round
goes to a neighbour that has other data. If there is no such neighbour, the round is skipped,
unless this node has only a single neighbour.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

import trio

from clusterkit.cluster.gossip.piggyback import PiggybackedHashes
from clusterkit.cluster.reserved_names import MEMBERS
from clusterkit.errors import ClusterError
from clusterkit.events import LinkUp

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from random import Random

    from clusterkit.cluster.event_bus import EventBus
    from clusterkit.cluster.gossip.background import Background
    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood
    from clusterkit.runtime.runtime import Runtime


STEPS: Final = 64
"""Steps that one repair takes at most. The next round repairs the rest."""

GREET: Final = 0.05
"""Seconds between a new member's arrival and the first round with it. By then the new member
must know that this node is a member."""


class Sync(Protocol):
    """One kind of data that members keep equal."""

    @property
    def hash(self) -> int:
        """Eight bytes: equal hashes mean, with near certainty, equal data."""

    async def step(self, peer: str) -> tuple[Any, ...] | None:
        """Exchange data with a member once.

        Returns:
            What was exchanged. The caller stops when two steps return the same. None if
            the data is equal now, or no further step would help.

        Raises:
            ClusterError, ValueError: The member did not answer, or its answer is
                invalid.
        """

    def tidy(self) -> None:
        """Drop what has expired. Called once per `gossip_interval`."""


class AntiEntropy:
    """Runs the anti-entropy rounds of one node.

    Args:
        syncs: The data to compare, in the same order on all nodes.
        send_ring_digest: Sends the ring's digest to a member that may not know yet that
            this node is a member.
        runtime: Calls other members; its configuration has the interval.
        background: Runs a task for each round and each repair.
        neighbourhood: Chooses the member for each round.
        rng: Jitter, so that nodes do not poll in step.

    Attributes:
        failed: Rounds and repairs that failed.
    """

    def __init__(
        self,
        syncs: Sequence[Sync],
        send_ring_digest: Callable[[str], object],
        runtime: Runtime,
        background: Background,
        neighbourhood: Neighbourhood,
        event_bus: EventBus,
        rng: Random,
    ) -> None:
        self.failed = 0
        self._syncs = syncs
        self._send_ring_digest = send_ring_digest
        self._runtime = runtime
        self._background = background
        self._neighbourhood = neighbourhood
        self._event_bus = event_bus
        self._rng = rng
        self._polled: set[str] = set()
        self._repairs: set[tuple[str, int]] = set()
        self._members: frozenset[str] = frozenset()
        runtime.kernel.piggyback = self._piggybacked = PiggybackedHashes(
            self._combined_hash, neighbourhood, runtime.config.gossip_interval
        )
        neighbourhood.on_change(self._follow_ring)

    def __repr__(self) -> str:
        return f"<AntiEntropy {len(self._syncs)} syncs>"

    async def run(self) -> None:
        """Start rounds until cancelled."""
        async with (
            self._event_bus.events(LinkUp) as events,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(self._poll)
            async for event in events:
                # Polls make up for lost events.
                if isinstance(event, LinkUp) and self._needs_round(event.peer):
                    self._start_round(event.peer)

    def _needs_round(self, peer: str) -> bool:
        """Return whether a link that has just come up starts a round.

        A host that joins a large ring dials every member, and a repair on each of those
        links would bring it the same data. So with members that it has not chosen as
        neighbours, a node starts a round only if it has dialled the link itself, and runs
        only one such round at a time.
        """
        is_chosen = self._neighbourhood.keeps_link_to
        if self._neighbourhood.is_mesh or is_chosen(peer):
            return True
        link = self._runtime.kernel.peers.get(peer)
        partners = (*self._polled, *(name for name, _ in self._repairs))
        has_other_partner = not all(map(is_chosen, partners))
        return link is not None and link.dialled_by_us and not has_other_partner

    def _follow_ring(self) -> None:
        """Start a round with each neighbour that has just become a member.

        Its link is usually up already, so `LinkUp` does not start one.
        """
        members = frozenset(self._neighbourhood.others())
        new, self._members = members - self._members, members
        for peer in self._neighbourhood.neighbours():
            if peer in new:
                self._background.spawn(self._poll_new_member, peer)

    async def _poll_new_member(self, peer: str) -> None:
        await trio.sleep(GREET)
        self._start_round(peer)

    async def _poll(self) -> None:
        interval = self._runtime.config.gossip_interval
        while True:
            # Jitter of a tenth, so that nodes do not poll in step.
            await trio.sleep(interval * self._rng.uniform(0.9, 1.1))
            for sync in self._syncs:
                sync.tidy()
            partner = self._choose_partner()
            if partner is None:
                continue
            if self._neighbourhood.keeps_link_to(partner):
                self._start_round(partner)
            else:  # this dials the partner; the round starts when the link is up
                self._send_ring_digest(partner)

    def _choose_partner(self) -> str | None:
        """Return the member for this round; None if the round would find nothing."""
        partner, now = self._neighbourhood.partner(), self._runtime.now()
        if partner is None or not self._piggybacked.agrees(partner, now):
            return partner
        # With one neighbour the failure detector has nobody to ask, and suspects it at
        # once. The rounds shorten that neighbour's silences.
        if len(self._neighbourhood.reachable()) < 2:
            return partner
        differing = self._piggybacked.differing_peers(now)
        return self._rng.choice(differing) if differing else None

    def _combined_hash(self) -> int:
        combined = 0
        for sync in self._syncs:
            combined ^= sync.hash
        return combined

    def _start_round(self, peer: str) -> None:
        if self._neighbourhood.is_member(peer) and peer not in self._polled:
            self._polled.add(peer)
            self._background.spawn(self._run_round, peer)

    async def _run_round(self, peer: str) -> None:
        """Send the hashes to a member, and repair what it reports as different."""
        try:
            differing = await self._compare(peer)
        finally:
            self._polled.discard(peer)
        for number in differing or ():
            if (peer, number) not in self._repairs:
                self._repairs.add((peer, number))
                self._background.spawn(self._run_repair, peer, number)

    async def sync(self, peer: str) -> bool:
        """Run a whole round with a member now; return whether it has succeeded."""
        differing = await self._compare(peer)
        if differing is None:
            return False
        return all([await self._repair(peer, number) for number in differing])

    async def _compare(self, peer: str) -> list[int] | None:
        """Return which data a member reports as different; None without an answer."""
        try:
            hashes = [sync.hash for sync in self._syncs]
            answer = await self._runtime.call(
                peer, MEMBERS, "differing", (hashes,), {}, None
            )
            return read_indices(answer, len(self._syncs))
        except (ClusterError, ValueError):
            self.failed += 1
            self._send_ring_digest(peer)  # it may not know that this node is a member
            return None

    def differing(self, hashes: object) -> list[int]:
        """Return the positions of the hashes that differ from this node's.

        Args:
            hashes: The other member's hashes, unchecked.

        Raises:
            ValueError: It is not a list of as many integers as there are syncs.
        """
        count = len(self._syncs)
        if type(hashes) is not list or [*map(type, hashes)] != [int] * count:
            raise ValueError(f"expected {count} hashes, not {hashes!r:.100}")
        return [n for n, sync in enumerate(self._syncs) if sync.hash != hashes[n]]

    async def _run_repair(self, peer: str, number: int) -> None:
        try:
            await self._repair(peer, number)
        finally:
            self._repairs.discard((peer, number))

    async def _repair(self, peer: str, number: int) -> bool:
        """Exchange one kind of data with a member until both hold the same.

        Stop early after `STEPS` steps, and when a step repeats the one before.

        Returns:
            Whether the member has answered each step.
        """
        sync, last = self._syncs[number], None
        try:
            for _ in range(STEPS):
                step = await sync.step(peer)
                if step in (None, last):
                    break
                last = step
        except (ClusterError, ValueError):
            self.failed += 1
            return False
        return True


def read_indices(value: object, count: int) -> list[int]:
    """Return `value` if it is an ascending list of integers below `count`.

    Raises:
        ValueError: It is not.
    """
    if (
        type(value) is list
        and {*map(type, value)} <= {int}  # 1.0 and True equal 1, but are no indices
        and [n for n in range(count) if n in value] == value
    ):
        return value
    raise ValueError(
        f"expected an ascending list of integers below {count}, not {value!r:.100}"
    )
