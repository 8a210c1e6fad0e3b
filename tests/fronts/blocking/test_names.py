"""Both fronts have the methods and properties of the nodes and clients they stand for."""

import inspect
import pydoc
from unittest import mock

import pytest

from clusterkit import (
    ActorRef,
    ClusterClient,
    ClusterNode,
    IdempotentRef,
    Subscription,
    aio,
    blocking,
)
from clusterkit.aio import facades as aio_parts, locks as aio_locks, store as aio_store
from clusterkit.aio.client import AioClient
from clusterkit.aio.node import AioNode
from clusterkit.blocking import (
    facades as blocking_parts,
    locks as blocking_locks,
    store as blocking_store,
)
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
from tests.fronts.aio.running import on_asyncio
from tests.structure.public_names import REACHED, offered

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
        "is_rejoining",
        "meet_found",
        "remove_dead",
    },
    "Services": {"end"},
    "Masters": {"end", "follow"},
}
"""What the node calls itself."""


FRONTS = [
    (AioNode, ClusterNode),
    (AioClient, ClusterClient),
    (BlockingNode, ClusterNode),
    (BlockingClient, ClusterClient),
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


@pytest.mark.parametrize(("front", "cls"), FRONTS)
def test_a_front_has_the_same_names(front, cls):
    assert offered(front) == offered(cls) | SET_AT_START[cls]


@pytest.mark.parametrize(
    "parts", [aio_parts.AioDiscovery, blocking_parts.BlockingDiscovery]
)
def test_discovery_has_what_programs_read(parts):
    assert offered(parts) == {"sources", "found", "refused"}
    assert offered(parts) - {"refused"} <= offered(AutoJoin)


@pytest.mark.parametrize(("front", "cls"), FRONTS)
def test_each_method_has_the_same_parameters(front, cls):
    for name in sorted(offered(cls) - {"serve_forever"}):
        member = inspect.getattr_static(cls, name)
        if inspect.isfunction(member):
            theirs = inspect.signature(getattr(front, name)).parameters
            assert [*theirs] == [*inspect.signature(member).parameters], name


def classes(front, *modules):
    """Return the classes of a front by their names without `front`."""
    return {
        name.removeprefix(front): cls
        for module in modules
        for name, cls in vars(module).items()
        if name.startswith(front) and inspect.isclass(cls)
    }


AIO = classes("Aio", aio, aio_parts, aio_locks, aio_store)
BLOCKING = classes("Blocking", blocking, blocking_parts, blocking_locks, blocking_store)
BLOCKING_ONLY = {"Ref", "IdempotentRef", "Subscription"}  # asyncio uses those of trio
NOT_AWAITED = {"ref", "entity", "pool", "proxy", "events", "stream"}
NOT_AWAITED |= {"lock", "semaphore", "table", "find_all"}
ITERATORS = {"Store.keys", "Table.keys", "Table.values", "Table.items"}
RETURN_A_COROUTINE = {"call", "cast"}  # so that they raise at once without a loop


def methods(cls):
    members = {name: inspect.getattr_static(cls, name) for name in offered(cls)}
    return {name: m for name, m in members.items() if inspect.isfunction(m)}


def parameters(method):
    found = inspect.signature(method).parameters.values()
    return [(p.name, p.kind, p.default) for p in found]


def test_a_blocking_reference_has_the_methods_of_a_reference():
    assert offered(blocking.BlockingRef) - {"to_send"} == offered(ActorRef)
    assert offered(blocking.BlockingIdempotentRef) == offered(IdempotentRef)
    assert offered(blocking.BlockingSubscription) - {"next"} == offered(Subscription)


def test_both_fronts_have_the_same_classes():
    assert AIO.keys() == BLOCKING.keys() - BLOCKING_ONLY


@pytest.mark.parametrize("name", AIO)
def test_both_fronts_have_the_same_methods(name):
    ours, theirs = AIO[name], BLOCKING[name]
    public = [{n for n in dir(cls) if n[0] != "_"} for cls in (ours, theirs)]
    assert ("store" in public[0]) == ("store" in public[1])
    public = [names - {"store"} for names in public]  # a cached property
    assert public[0] - {"blocking"} == offered(ours) == offered(theirs) == public[1]
    for event, method in methods(ours).items():
        twin = methods(theirs)[event]
        assert parameters(method) == parameters(twin), event
        is_plain = event in NOT_AWAITED | RETURN_A_COROUTINE
        is_plain |= f"{name}.{event}" in ITERATORS
        assert inspect.iscoroutinefunction(method) != is_plain, event
        assert not inspect.iscoroutinefunction(twin), event


@pytest.mark.parametrize("front", [AioNode, BlockingNode, blocking.ProcessNode])
def test_help_shows_the_signature_and_docstring_of_the_node(front):
    for name in ("owner", "meet"):  # plain and async on trio
        shown = pydoc.render_doc(getattr(front, name), renderer=pydoc.plaintext)
        original = getattr(ClusterNode, name)
        assert f"{name}{inspect.signature(original)}" in shown
        assert original.__doc__.splitlines()[0] in shown


@on_asyncio
async def test_a_mock_of_a_front_checks_arguments_and_is_awaited_as_the_front_is():
    awaited = mock.create_autospec(AioNode, instance=True)
    plain = mock.create_autospec(BlockingNode, instance=True)
    awaited.owner.return_value = plain.owner.return_value = "a"
    assert await awaited.owner("key") == plain.owner("key") == "a"
    with pytest.raises(TypeError, match="missing"):
        await awaited.owner()
    with pytest.raises(TypeError, match="missing"):
        plain.owner()
