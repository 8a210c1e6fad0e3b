"""What any thread may read directly of a node, a client and their parts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar

from clusterkit.bridge.forwarding import B_co, Part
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
    from pathlib import Path

    from clusterkit.cluster.readiness import Phase
    from clusterkit.core import HashRing, VectorClock
    from clusterkit.core.election import Epoch
    from clusterkit.names import NodeInfo

M = TypeVar("M", bound=Messaging)


class MessagingProperties(Part[B_co, M]):
    """What any thread may read of a node, and of a client."""

    @property
    def name(self) -> str:
        """Name of the node or client."""
        return self._itself.name

    @property
    def ring(self) -> HashRing:
        """The current members of the ring, running or not, as a hash ring."""
        return self._itself.ring


class ClientProperties(MessagingProperties[B_co, ClusterClient]):
    """What any thread may read of a `ClusterClient`."""

    @property
    def connected_to(self) -> str | None:
        """The name of the connected node; None while there is none."""
        return self._itself.connected_to


class NodeProperties(MessagingProperties[B_co, ClusterNode]):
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


class GossipProperties(Part[B_co, GossipRing]):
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


class MembersProperties(Part[B_co, Members]):
    """What any thread may read of `node.members`."""

    @property
    def health(self) -> int:
        """The node's local health; see `Members.health`."""
        return self._itself.health


class ServicesProperties(Part[B_co, Services]):
    """What any thread may read of `node.services`."""

    @property
    def missing(self) -> tuple[str, ...]:
        """The needed services that have no provider."""
        return self._itself.missing

    @property
    def is_ready(self) -> bool:
        """Whether every needed service has a provider."""
        return self._itself.is_ready


class MastersProperties(Part[B_co, Masters]):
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


class CookiesProperties(Part[B_co, Keyring]):
    """What any thread may read of `node.cookies`."""

    @property
    def file(self) -> Path | None:
        """The cookie file; None if the cookies did not come from a file."""
        return self._itself.file


class DiscoveryProperties(Part[B_co, AutoJoin]):
    """What any thread may read of `node.discovery`."""

    @property
    def refused(self) -> dict[str, int]:
        """Addresses and beacons that came to nothing, by reason."""
        return dict[str, Any](self._itself.refused)
