"""Neighbours: the members to which a node keeps links.

In a small ring all members are neighbours. In a large ring (`full_mesh`) each node chooses
three. The first is the successor in a circle of all members, ordered by hash;
rendezvous hashing gives the other two.

- The circle makes sure that every member is chosen by at least one other, among all
  members and among the live ones. So after a crash, or when a partition cuts off half
  of the ring, the lost members are monitored from each side: at once, or as soon as
  those before them in the circle are known to be dead.
- The other two keep paths short. A circle with random chords has a diameter that grows
  with the logarithm of its size (Bollobás and Chung, "The Diameter of a Cycle Plus a
  Random Matching", 1988), while the number of links and Pings of a node stays the same.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from heapq import nlargest
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.net.retry_policy import FORGOTTEN

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from random import Random

    from clusterkit.config import Config
    from clusterkit.names import NodeInfo
    from clusterkit.net.kernel import Kernel

NEIGHBOURS: Final = 3
"""Members that a node of a large ring chooses. On average as many others choose it."""

MAX_PLACES: Final = 20_000
"""Hashes to cache: twice as many as a ring has names."""

_CIRCLE: Final = 2**64

RANDOM_PARTNER_SHARE: Final = 1 / 300
"""Share of anti-entropy rounds that go to a member other than a neighbour: one every
five minutes, at one round a second. They are rare because each opens a link that stays
open for `idle_close`."""

CHOOSER_EXPIRY: Final = 5.0
"""Gossip intervals for which a member counts as a neighbour after `record_chooser`."""


class Neighbourhood:
    """Chooses a node's neighbours and keeps links to them.

    Args:
        config: Has `full_mesh`, the size from which a ring is large.
        rng: Chooses the partner of an anti-entropy round.

    Attributes:
        is_mesh: Whether the ring is small, and all members are neighbours.
    """

    def __init__(self, name: str, kernel: Kernel, config: Config, rng: Random) -> None:
        self._name = name
        self._kernel = kernel
        self._config = config
        self._rng = rng
        self._others: list[str] = []
        self._active: tuple[str, ...] = ()
        self._members: frozenset[str] = frozenset()
        self._forgotten: frozenset[str] = frozenset()
        self._chosen: dict[str, None] = {}
        self._choosers: dict[str, float] = {}
        self._dead: frozenset[str] = frozenset()
        self._listeners: list[Callable[[], None]] = []
        self.is_mesh = True

    def __repr__(self) -> str:
        return f"<Neighbourhood {len(self._chosen)} of {len(self._others)}>"

    def set_members(self, members: Mapping[NodeInfo, int]) -> None:
        """Replace the members, and choose neighbours among them.

        Args:
            members: All members of the ring, with their weights.
        """
        nodes = [node for node in members if node.id != self._name]
        for node in nodes:
            self._kernel.set_address(node)
        self._others = [node.id for node in nodes]
        self._members = frozenset(self._others)
        self.is_mesh = len(members) < self._config.full_mesh
        self._choose()
        for listener in self._listeners:
            listener()

    def on_change(self, listener: Callable[[], None]) -> None:
        """Call `listener()` after each `set_members`."""
        self._listeners.append(listener)

    def set_dead(self, dead: Iterable[str]) -> None:
        """Replace the dead members, and choose live neighbours in their place.

        The links to dead neighbours are kept as well, since they may come back.
        """
        names = frozenset(dead)
        if names != self._dead:
            self._dead = names
            self._choose()

    def set_forgotten(self, names: Iterable[str]) -> None:
        """Replace the forgotten members, which this node stops dialling.

        It still accepts their dials. Messages that are queued for them are reported as
        undelivered.
        """
        before, self._forgotten = self._forgotten, frozenset(names)
        self._choose()
        for name in sorted(self._forgotten - before):
            link = self._kernel.peers.get(name)
            if link is not None and link.connection is None and link.given_up is None:
                link.give_up(FORGOTTEN)

    def _choose(self) -> None:
        active = self._active = tuple(n for n in self._others if self.is_active(n))
        chosen = dict.fromkeys(active)
        if not self.is_mesh:
            alive = [name for name in active if name not in self._dead]
            chosen = dict.fromkeys(choose_neighbours(self._name, active))
            chosen |= dict.fromkeys(choose_neighbours(self._name, alive))
        before, self._chosen = self._chosen, chosen
        for name in before:
            if name not in self._chosen:
                self.release(name)
        for name in chosen:
            link = self._kernel.link_to(name)
            link.pinned = True
            link.ensure_dialling()

    def release(self, name: str) -> None:
        """Stop keeping a link open, unless it leads to a neighbour.

        Args:
            name: The node to which another part of the program has kept a link.
        """
        link = self._kernel.peers.get(name)
        if link is not None:
            link.pinned = name in self._chosen

    def others(self) -> tuple[str, ...]:
        """Return the other members."""
        return tuple(self._others)

    def active(self) -> tuple[str, ...]:
        """Return the other members that are not forgotten."""
        return self._active

    def keeps_link_to(self, name: str) -> bool:
        """Return whether this node has chosen a member as its neighbour."""
        return name in self._chosen

    def is_active(self, name: str) -> bool:
        """Return whether another node is a member and not forgotten."""
        return name in self._members and name not in self._forgotten

    def is_member(self, name: str) -> bool:
        """Return whether another node is a member."""
        return name in self._members

    def record_chooser(self, peer: str) -> None:
        """Record that a member has chosen this node.

        The member shows its choice by starting an anti-entropy round, or on a Ping or Pong.
        """
        self._choosers[peer] = trio.current_time()

    def neighbours(self) -> tuple[str, ...]:
        """Return the members that this node has chosen, and those that have chosen it.

        A member that has chosen this node lately counts until one of the two closes the
        link: without a link, silence is no sign of a failure.
        """
        recent = trio.current_time() - CHOOSER_EXPIRY * self._config.gossip_interval
        neighbours = self._chosen.copy()
        for peer, when in list(self._choosers.items()):
            if when < recent:
                del self._choosers[peer]
            elif peer not in neighbours and not self._is_closed(peer):
                neighbours[peer] = None
        # No call per name: the failure detector asks four times a second.
        return tuple([name for name in neighbours if name in self._members])

    def reachable(self) -> tuple[str, ...]:
        """Return the neighbours to send updates to: those neither down nor shut down.

        A neighbour that has said Bye gets what it missed by anti-entropy when it is
        back.
        """
        return tuple(
            name
            for name in self.neighbours()
            if not self._is_down(name) and not self._is_closed(name)
        )

    def partner(self) -> str | None:
        """Return the member for the next anti-entropy round, None if there is none.

        It is a neighbour that is not down, if there is one, and now and then any member
        (`RANDOM_PARTNER_SHARE`). A member that has said Bye can be chosen too: it may be
        back by now, or have closed the link before it learned that this node is a member.
        """
        active = self.active()
        if not active:
            return None
        neighbours = [name for name in self._chosen if not self._is_down(name)]
        has_others = len(self._chosen) < len(active)
        use_other = has_others and self._rng.random() < RANDOM_PARTNER_SHARE
        return self._rng.choice(active if use_other or not neighbours else neighbours)

    def _is_closed(self, name: str) -> bool:
        link = self._kernel.peers.get(name)
        return link is None or link.said_bye

    def _is_down(self, name: str) -> bool:
        link = self._kernel.peers.get(name)
        return link is not None and (link.down or link.given_up is not None)


def choose_neighbours(name: str, others: Iterable[str]) -> list[str]:
    """Return the members that `name` chooses among `others`.

    They are its successor in the circle of hashes, and the highest by rendezvous
    hashing (Thaler and Ravishankar, 1998). When a member comes or goes, the choice of
    few others changes.
    """
    left = list(others)
    if not left:
        return []
    own = _position(name)
    successor = min(left, key=lambda other: (_position(other) - own) % _CIRCLE)
    left.remove(successor)
    chosen = nlargest(NEIGHBOURS - 1, left, key=lambda other: _rank(name, other))
    return [successor, *chosen]


@lru_cache(MAX_PLACES)
def _position(name: str) -> int:
    """Return a node's position in the circle."""
    digest = hashlib.blake2b(name.encode(), digest_size=8).digest()
    return int.from_bytes(digest, "big")


@lru_cache(MAX_PLACES)
def _rank(name: str, other: str) -> bytes:
    """Return how high a node ranks another; the highest are chosen."""
    return hashlib.blake2b(f"{name} {other}".encode(), digest_size=8).digest()
