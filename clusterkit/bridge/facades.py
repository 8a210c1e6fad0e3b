"""Nodes, clients and their parts as other threads see them, with what they may read directly.

Both fronts add the methods, each in its own form.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from clusterkit.client.client import ClusterClient
from clusterkit.cluster.cookies.keyring import Keyring
from clusterkit.cluster.joining.auto_join import AutoJoin
from clusterkit.cluster.membership.members import Members
from clusterkit.cluster.ring.gossip_ring import GossipRing
from clusterkit.cluster.services.masters import Masters
from clusterkit.cluster.services.services import Services
from clusterkit.node.messaging import Messaging
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from clusterkit.cluster.readiness import Phase
    from clusterkit.core import HashRing, VectorClock
    from clusterkit.core.election import Epoch
    from clusterkit.names import NodeInfo

T = TypeVar("T")
M = TypeVar("M", bound=Messaging)
B_co = TypeVar("B_co", bound="HasNode", covariant=True)


class HasNode(Protocol):
    """A bridge to a node's thread."""

    @property
    def node(self) -> Any:
        """The `ClusterNode` or `ClusterClient`."""


class Part(Generic[B_co, T]):
    """A part of a node, for use in another thread.

    Args:
        bridge: Leads to the node's thread.
        find: Returns the part itself.
    """

    def __init__(self, bridge: B_co, find: Callable[[Any], T]) -> None:
        self._bridge = bridge
        self._find = find

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._itself!r}>"

    @property
    def _itself(self) -> T:
        return self._find(self._bridge.node)


class MessagingFacts(Part[B_co, M]):
    """What any thread may read of a node, and of a client."""

    @property
    def name(self) -> str:
        """Name of the node or client."""
        return self._itself.name

    @property
    def ring(self) -> HashRing:
        """The current members of the ring, running or not, as a hash ring."""
        return self._itself.ring


class ClientFacts(MessagingFacts[B_co, ClusterClient]):
    """What any thread may read of a `ClusterClient`."""

    @property
    def connected_to(self) -> str | None:
        """The name of the connected node; None while there is none."""
        return self._itself.connected_to


class NodeFacts(MessagingFacts[B_co, ClusterNode]):
    """What any thread may read of a `ClusterNode`."""

    @property
    def host(self) -> str:
        """Address that the node listens on."""
        return self._itself.host

    @property
    def port(self) -> int:
        """Port that the node listens on."""
        return self._itself.port

    @property
    def address(self) -> str:
        """Name and advertised address of the node, as `name@host:port`."""
        return self._itself.address

    @property
    def info(self) -> NodeInfo:
        """Name and advertised address of the node, as a `NodeInfo`."""
        return self._itself.info

    @property
    def incarnation(self) -> int:
        """Number of this run of the node; see `ClusterNode.incarnation`."""
        return self._itself.incarnation

    @property
    def is_ready(self) -> bool:
        """Whether the node should be given work; see `ClusterNode.is_ready`."""
        return self._itself.is_ready

    @property
    def missing_actors(self) -> list[str]:
        """Names of actors that were given up; see `ClusterNode.missing_actors`."""
        return self._itself.missing_actors

    @property
    def phase(self) -> Phase:
        """Stage of the node's life; see `ClusterNode.phase`."""
        return self._itself.phase


class GossipFacts(Part[B_co, GossipRing]):
    """What any thread may read of `node.gossip`."""

    @property
    def name(self) -> str:
        """The name of the node's ring; "" after it has left."""
        return self._itself.name

    @property
    def ring(self) -> HashRing:
        """The present members as a hash ring."""
        return self._itself.ring

    @property
    def clock(self) -> VectorClock:
        """The ring's vector clock."""
        return self._itself.clock

    @property
    def ignored(self) -> dict[str, int]:
        """Counts of ignored gossip by reason; see `GossipRing.ignored`."""
        return self._itself.ignored

    @property
    def seeking(self) -> tuple[NodeInfo, ...]:
        """Seeds that have not been met yet."""
        return self._itself.seeking


class MembersFacts(Part[B_co, Members]):
    """What any thread may read of `node.members`."""

    @property
    def health(self) -> int:
        """The node's local health; see `Members.health`."""
        return self._itself.health


class ServicesFacts(Part[B_co, Services]):
    """What any thread may read of `node.services`."""

    @property
    def missing(self) -> tuple[str, ...]:
        """The needed services that have no provider."""
        return self._itself.missing

    @property
    def is_ready(self) -> bool:
        """Whether every needed service has a provider."""
        return self._itself.is_ready


class MastersFacts(Part[B_co, Masters]):
    """What any thread may read of `node.masters`."""

    @property
    def required(self) -> int:
        """How many masters the cluster is to have."""
        return self._itself.required

    @property
    def epoch(self) -> Epoch | None:
        """The node's epoch if it is a master, else None."""
        return self._itself.epoch

    @property
    def is_master(self) -> bool:
        """Whether the node is a master, as far as it knows."""
        return self._itself.is_master


class CookiesFacts(Part[B_co, Keyring]):
    """What any thread may read of `node.cookies`."""

    @property
    def file(self) -> Path | None:
        """The cookie file; None if the cookies did not come from a file."""
        return self._itself.file


class DiscoveryFacts(Part[B_co, AutoJoin]):
    """What any thread may read of `node.discovery`."""

    @property
    def refused(self) -> dict[str, int]:
        """Addresses and beacons that came to nothing, by reason."""
        return dict[str, Any](self._itself.refused)
