"""The parts of a node or client, such as `node.gossip`, for asyncio tasks.

Every method is awaited, also those that are plain functions on trio: a handler may hold
the node's thread, and asyncio's loop must not wait for it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from clusterkit.aio.bridge import Bridge
from clusterkit.aio.handlers import on_loop
from clusterkit.aio.methods import asked, awaited
from clusterkit.bridge.facades import (
    CookiesFacts,
    DiscoveryFacts,
    GossipFacts,
    MastersFacts,
    MembersFacts,
    Part,
    ServicesFacts,
)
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

if TYPE_CHECKING:
    from clusterkit.cluster.ring.hooks import Hook
    from clusterkit.cluster.services.providers import SetUp
    from clusterkit.cluster.services.subscriptions import Handler
    from clusterkit.names import NodeInfo

C = TypeVar("C", Channels, ClientChannels)


class AioGossip(GossipFacts[Bridge]):
    """The ring of a node; see `GossipRing`."""

    join = awaited(GossipRing.join)
    meet = awaited(GossipRing.meet)
    leave = awaited(GossipRing.leave)
    insert = awaited(GossipRing.insert)
    minsert = awaited(GossipRing.minsert)
    update = awaited(GossipRing.update)
    remove = awaited(GossipRing.remove)
    mremove = awaited(GossipRing.mremove)
    seek = asked(GossipRing.seek)
    find = asked(GossipRing.find)
    range = asked(GossipRing.range)
    next = asked(GossipRing.next)
    prev = asked(GossipRing.prev)
    select_random = asked(GossipRing.select_random)
    is_member = asked(GossipRing.is_member)

    async def on_process(self, hook: Hook) -> Hook:
        """Run a hook after each change of the ring, in this asyncio loop.

        See `GossipRing.on_process`.
        """
        loop = self._bridge.mail().loop
        await self._bridge.ask(self._itself.on_process, on_loop(loop, hook))
        return hook


class AioState(Part[Bridge, NodeState]):
    """The keys that each member publishes; see `NodeState`."""

    set = asked(NodeState.set)
    get = asked(NodeState.get)
    delete = asked(NodeState.delete)
    keys = asked(NodeState.keys)
    value = asked(NodeState.value)
    peers = asked(NodeState.peers)


class AioMembers(MembersFacts[Bridge]):
    """The members of the ring and their states; see `Members`."""

    all = asked(Members.all)
    alive = asked(Members.alive)
    state = asked(Members.state)
    why = awaited(Members.why)


class AioServices(ServicesFacts[Bridge]):
    """The services of the cluster; see `Services`."""

    advertise = asked(Services.advertise)
    update = asked(Services.update)
    withdraw = asked(Services.withdraw)
    need = asked(Services.need)
    ready = awaited(Services.ready)
    names = asked(Services.names)
    all = asked(Services.all)

    async def setup(self, name: str, hook: SetUp) -> None:
        """Need a service, and run a hook for each provider, in this asyncio loop.

        See `Services.setup`.
        """
        loop = self._bridge.mail().loop
        await self._bridge.ask(self._itself.setup, name, on_loop(loop, hook))


class AioMasters(MastersFacts[Bridge]):
    """The masters of the cluster; see `Masters`."""

    all = asked(Masters.all)
    accepts = asked(Masters.accepts)
    stand = asked(Masters.stand)
    retire = asked(Masters.retire)
    promote = asked(Masters.promote)
    demote = asked(Masters.demote)


class AioJoining(Part[Bridge, C]):
    """How channels are joined, by a node or by a client."""

    async def join(self, pattern: str, handler: Handler, *, kept: bool = False) -> None:
        """Handle the messages of a channel one after another, in this asyncio loop.

        See `Channels.join`.
        """
        here = on_loop(self._bridge.mail().loop, handler)
        await self._bridge.ask(self._itself.join, pattern, here, kept=kept)


class AioChannels(AioJoining[Channels]):
    """Publish and subscribe among the members; see `Channels`."""

    leave = asked(Channels.leave)
    send = awaited(Channels.send)
    forget_kept = asked(Channels.forget_kept)
    members = asked(Channels.members)
    statistics = asked(Channels.statistics)


class AioClientChannels(AioJoining[ClientChannels]):
    """Publish and subscribe, for a client; see `ClientChannels`."""

    leave = asked(ClientChannels.leave)
    send = awaited(ClientChannels.send)


class AioCookies(CookiesFacts[Bridge]):
    """The cookies of a node; see `Keyring`."""

    replace = awaited(Keyring.replace)
    reload = awaited(Keyring.reload)
    fingerprints = asked(Keyring.fingerprints)


class AioDiscovery(DiscoveryFacts[Bridge]):
    """What discovery has found; see `AutoJoin`."""

    sources = asked(AutoJoin.sources)
    found = asked(AutoJoin.found)


class AioKernel(Part[Bridge, Kernel]):
    """The links to other nodes; see `Kernel`."""

    disconnect = awaited(Kernel.disconnect)
    is_connected = asked(Kernel.is_connected)
    links = asked(Kernel.links)

    async def connect(self, address: NodeInfo | str) -> None:
        """Connect to a node and stay connected; see `Kernel.connect`."""
        await self._bridge.run(_connect, self._itself, address)


async def _connect(kernel: Kernel, address: NodeInfo | str) -> None:
    await kernel.connect(address)  # its link is of no use in another thread
