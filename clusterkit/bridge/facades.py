"""The methods of a node, a client and their parts that both fronts forward.

A front adds only the methods whose form differs, such as those that take a hook.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.bridge import properties as p
from clusterkit.bridge.forwarding import B_co, Part, forwarded
from clusterkit.client.channels import ClientChannels
from clusterkit.client.client import ClusterClient
from clusterkit.cluster.cookies.keyring import Keyring
from clusterkit.cluster.joining.auto_join import AutoJoin
from clusterkit.cluster.membership.members import Members
from clusterkit.cluster.ring.gossip_ring import GossipRing
from clusterkit.cluster.services.channels import Channels
from clusterkit.cluster.services.masters import Masters
from clusterkit.cluster.services.services import Services
from clusterkit.cluster.state.node_state import NodeState
from clusterkit.net.kernel import Kernel
from clusterkit.node.messaging import Messaging
from clusterkit.node.node import ClusterNode

if TYPE_CHECKING:
    from clusterkit.names import NodeInfo


class MessagingFacade(p.MessagingProperties[B_co, p.M]):
    """The methods of a node, and of a client."""

    abcast = forwarded(Messaging.abcast)
    cast_nowait = forwarded(Messaging.cast_nowait)
    ping = forwarded(Messaging.ping)


class ClientFacade(p.ClientProperties[B_co]):
    """The methods of a `ClusterClient`."""

    owner = forwarded(ClusterClient.owner)
    owners = forwarded(ClusterClient.owners)


class NodeFacade(p.NodeProperties[B_co]):
    """The methods of a `ClusterNode`."""

    drain = forwarded(ClusterNode.drain)
    meet = forwarded(ClusterNode.meet)
    owner = forwarded(ClusterNode.owner)
    owners = forwarded(ClusterNode.owners)
    pause = forwarded(ClusterNode.pause)
    resume = forwarded(ClusterNode.resume)
    set_online = forwarded(ClusterNode.set_online)
    set_online_durably = forwarded(ClusterNode.set_online_durably)
    shutdown = forwarded(ClusterNode.shutdown)
    statistics = forwarded(ClusterNode.statistics)
    stop = forwarded(ClusterNode.stop)


class GossipFacade(p.GossipProperties[B_co]):
    """The methods of `node.gossip`."""

    join = forwarded(GossipRing.join)
    meet = forwarded(GossipRing.meet)
    leave = forwarded(GossipRing.leave)
    insert = forwarded(GossipRing.insert)
    minsert = forwarded(GossipRing.minsert)
    update = forwarded(GossipRing.update)
    remove = forwarded(GossipRing.remove)
    mremove = forwarded(GossipRing.mremove)
    seek = forwarded(GossipRing.seek)
    find = forwarded(GossipRing.find)
    range = forwarded(GossipRing.range)
    next = forwarded(GossipRing.next)
    prev = forwarded(GossipRing.prev)
    select_random = forwarded(GossipRing.select_random)
    is_member = forwarded(GossipRing.is_member)


class StateFacade(Part[B_co, NodeState]):
    """The methods of `node.state`."""

    set = forwarded(NodeState.set)
    get = forwarded(NodeState.get)
    delete = forwarded(NodeState.delete)
    keys = forwarded(NodeState.keys)
    value = forwarded(NodeState.value)
    peers = forwarded(NodeState.peers)


class MembersFacade(p.MembersProperties[B_co]):
    """The methods of `node.members`."""

    all = forwarded(Members.all)
    alive = forwarded(Members.alive)
    state = forwarded(Members.state)
    why = forwarded(Members.why)


class ServicesFacade(p.ServicesProperties[B_co]):
    """The methods of `node.services`."""

    advertise = forwarded(Services.advertise)
    update = forwarded(Services.update)
    withdraw = forwarded(Services.withdraw)
    need = forwarded(Services.need)
    ready = forwarded(Services.ready)
    names = forwarded(Services.names)
    all = forwarded(Services.all)


class MastersFacade(p.MastersProperties[B_co]):
    """The methods of `node.masters`."""

    all = forwarded(Masters.all)
    accepts = forwarded(Masters.accepts)
    stand = forwarded(Masters.stand)
    retire = forwarded(Masters.retire)
    promote = forwarded(Masters.promote)
    demote = forwarded(Masters.demote)


class ChannelsFacade(Part[B_co, Channels]):
    """The methods of `node.channels`."""

    leave = forwarded(Channels.leave)
    send = forwarded(Channels.send)
    forget_kept = forwarded(Channels.forget_kept)
    members = forwarded(Channels.members)
    statistics = forwarded(Channels.statistics)


class ClientChannelsFacade(Part[B_co, ClientChannels]):
    """The methods of `client.channels`."""

    leave = forwarded(ClientChannels.leave)
    send = forwarded(ClientChannels.send)


class CookiesFacade(p.CookiesProperties[B_co]):
    """The methods of `node.cookies`."""

    replace = forwarded(Keyring.replace)
    reload = forwarded(Keyring.reload)
    fingerprints = forwarded(Keyring.fingerprints)


class DiscoveryFacade(p.DiscoveryProperties[B_co]):
    """The methods of `node.discovery`."""

    sources = forwarded(AutoJoin.sources)
    found = forwarded(AutoJoin.found)


class KernelFacade(Part[B_co, Kernel]):
    """The methods of `node.kernel`."""

    disconnect = forwarded(Kernel.disconnect)
    is_connected = forwarded(Kernel.is_connected)
    links = forwarded(Kernel.links)


async def connect(kernel: Kernel, address: NodeInfo | str) -> None:
    """Run `Kernel.connect`, and drop the link, which is of no use in another thread."""
    await kernel.connect(address)
