"""Both fronts have the methods and properties of the nodes and clients they stand for."""

import inspect

import pytest

from clusterkit import ClusterClient, ClusterNode
from clusterkit.aio import facades as aio_parts
from clusterkit.aio.client import AioClient
from clusterkit.aio.node import AioNode
from clusterkit.blocking import facades as blocking_parts
from clusterkit.blocking.client import BlockingClient
from clusterkit.blocking.node import BlockingNode
from clusterkit.client.channels import ClientChannels
from clusterkit.cluster.cookies.keyring import Keyring
from clusterkit.cluster.joining.auto_join import AutoJoin
from clusterkit.cluster.membership.members import Members
from clusterkit.cluster.ring.gossip_ring import GossipRing
from clusterkit.cluster.services.channels import Channels
from clusterkit.cluster.services.masters import Masters
from clusterkit.cluster.services.services import Services
from clusterkit.cluster.state.node_state import NodeState
from clusterkit.net.kernel import Kernel
from tests.structure.test_conventions import REACHED

PARTS = {
    "Gossip": GossipRing,
    "State": NodeState,
    "Members": Members,
    "Services": Services,
    "Masters": Masters,
    "Channels": Channels,
    "ClientChannels": ClientChannels,
    "Cookies": Keyring,
    "Kernel": Kernel,
}
INTERNAL = {
    "GossipRing": {
        "announced_name",
        "end",
        "seeks_company",
        "meet_found",
        "remove_dead",
    },
    "Services": {"end"},
    "Masters": {"end", "follow"},
}
"""What the node calls itself."""


def offered(cls, names=None):
    """Return the public methods and properties of a class."""
    kinds = (property, classmethod)
    return {
        name
        for name in names or dir(cls)
        if not name.startswith("_")
        and (
            inspect.isfunction(member := inspect.getattr_static(cls, name, None))
            or isinstance(member, kinds)
        )
    }


# The methods of a proxy have the types of the actor's, which are async.
NOT_IN = {"Aio": set(), "Blocking": {"proxy"}}
FRONTS = [
    ("Aio", AioNode, ClusterNode),
    ("Aio", AioClient, ClusterClient),
    ("Blocking", BlockingNode, ClusterNode),
    ("Blocking", BlockingClient, ClusterClient),
]
SET_AT_START = {ClusterNode: {"name", "host", "port"}, ClusterClient: {"name"}}
ATTRIBUTES = {"Keyring": {"file"}}


def wanted(cls):
    found = offered(cls, REACHED.get(cls)) | ATTRIBUTES.get(cls.__name__, set())
    return found - INTERNAL.get(cls.__name__, set())


@pytest.mark.parametrize("front", ["Aio", "Blocking"])
@pytest.mark.parametrize("part", PARTS)
def test_a_part_has_the_same_names(front, part):
    parts = aio_parts if front == "Aio" else blocking_parts
    assert offered(getattr(parts, front + part)) == wanted(PARTS[part])


@pytest.mark.parametrize(("kind", "front", "cls"), FRONTS)
def test_a_front_has_the_same_names(kind, front, cls):
    assert offered(front) == (offered(cls) | SET_AT_START[cls]) - NOT_IN[kind]


@pytest.mark.parametrize(
    "parts", [aio_parts.AioDiscovery, blocking_parts.BlockingDiscovery]
)
def test_discovery_has_what_programs_read(parts):
    assert offered(parts) == {"sources", "found", "refused"}
    assert offered(parts) - {"refused"} <= offered(AutoJoin)


@pytest.mark.parametrize(("kind", "front", "cls"), FRONTS)
def test_each_method_has_the_same_parameters(kind, front, cls):
    for name in sorted(offered(cls) - {"serve_forever"} - NOT_IN[kind]):
        member = inspect.getattr_static(cls, name)
        if inspect.isfunction(member):
            theirs = inspect.signature(getattr(front, name)).parameters
            assert [*theirs] == [*inspect.signature(member).parameters], name
