"""The parts of a node or client, such as `node.gossip`, for any thread."""

from __future__ import annotations

from functools import partial
from math import inf
from time import monotonic
from typing import TYPE_CHECKING, TypeVar

from clusterkit.blocking.bridge import Bridge
from clusterkit.blocking.hooks import in_thread
from clusterkit.blocking.methods import asks, blocks, blocks_within
from clusterkit.blocking.setups import sets_up, undoes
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
from clusterkit.names import node_info, to_seconds
from clusterkit.net.kernel import Kernel

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.cluster.ring.hooks import Hook
    from clusterkit.cluster.services.providers import Service
    from clusterkit.cluster.services.subscriptions import ChannelMessage
    from clusterkit.names import Duration, NodeInfo

C = TypeVar("C", Channels, ClientChannels)


class BlockingGossip(GossipFacts[Bridge]):
    """The ring of a node; see `GossipRing`."""

    join = blocks(GossipRing.join)
    meet = sets_up("meeting")(blocks_within(GossipRing.meet))
    leave = blocks(GossipRing.leave)
    insert = blocks(GossipRing.insert)
    minsert = blocks(GossipRing.minsert)
    update = blocks(GossipRing.update)
    remove = blocks(GossipRing.remove)
    mremove = blocks(GossipRing.mremove)
    seek = sets_up("seeds")(asks(GossipRing.seek))
    find = asks(GossipRing.find)
    range = asks(GossipRing.range)
    next = asks(GossipRing.next)
    prev = asks(GossipRing.prev)
    select_random = asks(GossipRing.select_random)
    is_member = asks(GossipRing.is_member)

    @sets_up("ring hook", adds=True)
    def on_process(self, hook: Hook) -> Hook:
        """Run a hook after each change of the ring, in a thread.

        See `GossipRing.on_process`.
        """
        self._bridge.ask(self._itself.on_process, in_thread(hook))
        return hook


class BlockingState(Part[Bridge, NodeState]):
    """The keys that each member publishes; see `NodeState`."""

    get = asks(NodeState.get)
    delete = undoes("state")(asks(NodeState.delete))
    keys = asks(NodeState.keys)
    value = asks(NodeState.value)
    peers = asks(NodeState.peers)

    def set(self, key: str, value: object, *, ttl: Duration | None = None) -> None:
        """Set a key of this node; see `NodeState.set`."""
        bridge = self._bridge
        if bridge.setups is None:
            _set(self, key, value, ttl=ttl)
            return
        (copy,), _ = bridge.thread.copier.for_method((value,), {})
        call = partial(_set, self, key, copy, ttl=ttl)
        call()
        ends = inf if ttl is None else monotonic() + to_seconds(ttl)
        bridge.setups.add(("state", key), call, lasts=lambda _: monotonic() < ends)


_set = asks(NodeState.set)


class BlockingMembers(MembersFacts[Bridge]):
    """The members of the ring and their states; see `Members`."""

    all = asks(Members.all)
    alive = asks(Members.alive)
    state = asks(Members.state)
    why = blocks(Members.why)


class BlockingServices(ServicesFacts[Bridge]):
    """The services of the cluster; see `Services`."""

    advertise = sets_up("service")(asks(Services.advertise))
    update = sets_up("service", again=asks(Services.advertise))(asks(Services.update))
    withdraw = undoes("service")(asks(Services.withdraw))
    need = sets_up("need", by=None)(asks(Services.need))
    ready = blocks(Services.ready)
    names = asks(Services.names)
    all = asks(Services.all)

    @sets_up("service hook", by=2, adds=True)
    def setup(self, name: str, hook: Callable[[Service], object]) -> None:
        """Need a service, and run a hook for each provider, in a thread.

        See `Services.setup`.
        """
        self._bridge.ask(self._itself.setup, name, in_thread(hook))


class BlockingMasters(MastersFacts[Bridge]):
    """The masters of the cluster; see `Masters`."""

    all = asks(Masters.all)
    accepts = asks(Masters.accepts)
    stand = sets_up("candidacy", by=0)(asks(Masters.stand))
    retire = undoes("candidacy", by=0)(asks(Masters.retire))
    promote = asks(Masters.promote)
    demote = asks(Masters.demote)


class BlockingJoining(Part[Bridge, C]):
    """How channels are joined, by a node or by a client."""

    @sets_up("channel", undo=lambda part, pattern: part.leave(pattern))
    def join(
        self,
        pattern: str,
        handler: Callable[[ChannelMessage], object],
        *,
        kept: bool = False,
    ) -> None:
        """Handle the messages of a channel one after another, in a thread.

        See `Channels.join`.
        """
        here = in_thread(handler)
        self._bridge.ask(self._itself.join, pattern, here, kept=kept)


class BlockingChannels(BlockingJoining[Channels]):
    """Publish and subscribe among the members; see `Channels`."""

    leave = undoes("channel")(asks(Channels.leave))
    send = blocks(Channels.send)
    forget_kept = asks(Channels.forget_kept)
    members = asks(Channels.members)
    statistics = asks(Channels.statistics)


class BlockingClientChannels(BlockingJoining[ClientChannels]):
    """Publish and subscribe, for a client; see `ClientChannels`."""

    leave = undoes("channel")(asks(ClientChannels.leave))
    send = blocks(ClientChannels.send)


class BlockingCookies(CookiesFacts[Bridge]):
    """The cookies of a node; see `Keyring`."""

    replace = sets_up("cookies", by=0)(blocks(Keyring.replace))
    reload = blocks(Keyring.reload)
    fingerprints = asks(Keyring.fingerprints)


class BlockingDiscovery(DiscoveryFacts[Bridge]):
    """What discovery has found; see `AutoJoin`."""

    sources = asks(AutoJoin.sources)
    found = asks(AutoJoin.found)


class BlockingKernel(Part[Bridge, Kernel]):
    """The links to other nodes; see `Kernel`."""

    disconnect = undoes("link")(blocks(Kernel.disconnect))
    is_connected = asks(Kernel.is_connected)
    links = asks(Kernel.links)

    def connect(self, address: NodeInfo | str) -> None:
        """Connect to a node and stay connected; see `Kernel.connect`."""
        call = partial(_connect, self, address)
        call()
        if self._bridge.setups is not None:
            self._bridge.setups.add(("link", node_info(address).id), call)


@blocks
async def _connect(kernel: Kernel, address: NodeInfo | str) -> None:
    await kernel.connect(address)  # its link is of no use in another thread
