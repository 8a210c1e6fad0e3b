"""Placement of entities: which host owns a key of a kind.

Each kind has a hash ring of its own, of the nodes that host it. A node has the same
positions in every ring, so the owner is the first host in the order of the cluster's ring.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.core.hash_ring import HashRing

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.names import NodeInfo

DIGEST_BYTES: Final = 8

MAX_KINDS: Final = 200
"""Kinds of one host. Their names must fit into one value of `node.state`."""


class Host(NamedTuple):
    """A node that takes entities.

    Attributes:
        node: Its name and address.
        weight: Its weight in the ring.
        incarnation: The run of its process.
        kinds: The kinds that it hosts, sorted.
    """

    node: NodeInfo
    weight: int
    incarnation: int
    kinds: tuple[str, ...]


class Placement:
    """One view of the hosts, and the owners that follow from it; immutable.

    Args:
        hosts: The hosts that are alive and take entities.

    Attributes:
        hosts: The same, ordered by name.
        kinds: The hosts of each kind.
    """

    __slots__ = ("_rings", "hosts", "kinds")

    def __init__(self, hosts: Iterable[Host] = ()) -> None:
        self.hosts = tuple(sorted(hosts, key=lambda host: host.node.id))
        self.kinds: dict[str, list[Host]] = {}
        for host in self.hosts:
            for kind in host.kinds:
                self.kinds.setdefault(kind, []).append(host)
        self._rings: dict[str, HashRing] = {}

    def __repr__(self) -> str:
        return f"<Placement of {sorted(self.kinds)} on {len(self.hosts)} hosts>"

    def digest(self) -> bytes:
        """Return a hash that is the same on all nodes with this view."""
        lines = (
            f"{host.node.id} {host.weight} {host.incarnation} {' '.join(host.kinds)}\n"
            for host in self.hosts
        )
        return blake2b("".join(lines).encode(), digest_size=DIGEST_BYTES).digest()

    def owner(self, kind: str, key: str | bytes) -> NodeInfo | None:
        """Return the owner of a key; None if the kind has no host."""
        hosts = self.kinds.get(kind, [])
        if len(hosts) <= 1:
            return hosts[0].node if hosts else None
        ring = self._rings.get(kind)
        if ring is None:
            ring = self._rings[kind] = self._ring_of(hosts)
        return ring.find(key)

    def no_host(self, kind: str) -> str:
        """Return the text of the error for a kind without a host."""
        text = f"no node that is alive and online hosts entities of the kind {kind!r}"
        if not self.kinds:
            return f"{text}; start one that has its class in entities="
        return f"{text}; there are hosts for {', '.join(sorted(self.kinds))}"

    def _ring_of(self, hosts: list[Host]) -> HashRing:
        """Return the ring of these hosts. Most kinds share theirs with others."""
        for kind, ring in tuple(self._rings.items()):  # other threads may add some
            if self.kinds[kind] == hosts:
                return ring
        return HashRing.of({host.node: host.weight for host in hosts})
