"""Builds the parts of a node in a cluster over HTTP."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cluster.event_bus import EventBus
from clusterkit.cluster.gossip.background import Background
from clusterkit.cluster.readiness import Readiness
from clusterkit.cluster.state.reconciliation import Answers, Reconciliation
from clusterkit.cluster.state.replicas import StateStore
from clusterkit.core.heartbeats import Heartbeats
from clusterkit.httpcluster.client import GossipClient
from clusterkit.httpcluster.cluster import HttpCluster, HttpState
from clusterkit.httpcluster.gossip import GossipLoop
from clusterkit.httpcluster.master_list_adapter import MasterListAdapter
from clusterkit.httpcluster.members import MAX_NODES, HttpMembers
from clusterkit.httpcluster.node_url import HttpNodeInfo
from clusterkit.httpcluster.server import GossipServer
from clusterkit.runtime.thread_guard import ThreadGuard
from clusterkit.wire.http_verifier import RequestVerifier

if TYPE_CHECKING:
    from clusterkit.cluster.cookies.keyring import Keyring
    from clusterkit.cluster.platform import Platform
    from clusterkit.cluster.shutdown_once import Shutdown
    from clusterkit.config import Config
    from clusterkit.httpcluster.transport import HttpIdentity, HttpPost
    from clusterkit.httpcluster.url_allowlist import UrlAllowlist

MAX_AHEAD: Final = 31_557_600_000.0
"""Seconds by which an incarnation that a peer claims may be ahead of this node's clock:
a thousand years. A higher one is a lie. If a node had to exceed such a claim about
itself, it would run out of higher numbers."""


class HttpAssembly:
    """Builds the parts of one node.

    Args:
        identity: Name and credentials of the node.
        config: Has the times after which data is forgotten.
        interval: Seconds between two rounds of gossip.
        allowlist: Decides which URLs may be dialled.

    Attributes:
        background: Runs tasks that send requests, until the node shuts down.
        store: The published state of all members.
        event_bus: Publishes the node's events.
    """

    def __init__(
        self,
        identity: HttpIdentity,
        platform: Platform,
        config: Config,
        interval: float,
        allowlist: UrlAllowlist,
    ) -> None:
        self.identity = identity
        self.refused: Counter[str] = Counter()
        self.background = Background()
        self.event_bus = EventBus(config.event_buffer)
        self.thread = ThreadGuard.here()
        self.rng = platform.rng
        self.wall_clock = platform.wall_clock
        self.allowlist = allowlist
        self.interval = interval
        incarnation = int(platform.wall_clock() * 1000)
        self.heartbeats = Heartbeats(
            identity.name, incarnation, interval, MAX_NODES - 1, self._latest
        )
        self.store = StateStore(
            identity.name,
            incarnation,
            identity.codec,
            self.heartbeats.is_member,
            self.event_bus.publish,
            trio.current_time,
            config.state_tombstone_ttl,
            self._latest,
        )
        self.event_bus.copy_value = self.store.copy_value
        self.members = HttpMembers(
            self.heartbeats,
            self.store,
            self.event_bus.publish,
            trio.current_time,
            config.forget_after,
            allowlist,
            self.refused,
            self.thread,
        )

    def _latest(self) -> int:
        return int((self.wall_clock() + MAX_AHEAD) * 1000)

    def gossip_loop(self, post: HttpPost, seeds: list[str]) -> GossipLoop:
        """Return the gossip loop."""
        client = GossipClient(
            self.identity, self.members, post, trio.current_time, self.rng, self.refused
        )
        return GossipLoop(
            self.identity.name,
            self.members,
            client,
            Reconciliation(self.store, client.ask),
            self.store,
            seeds,
            self.interval,
            self.rng,
            self.refused,
        )

    def master_list_adapter(
        self, url: str, gossip_loop: GossipLoop
    ) -> MasterListAdapter:
        """Return the adapter for a master list; the gossip loop uses its URLs, too."""
        adapter = MasterListAdapter(
            HttpNodeInfo(self.identity.name, url),
            self.members,
            self.allowlist,
            self.rng,
            self.wall_clock,
            self.refused,
        )
        gossip_loop.listed = adapter.urls
        return adapter

    def cluster(
        self,
        url: str,
        cookies: Keyring,
        gossip_loop: GossipLoop,
        ending: Shutdown,
        nursery: trio.Nursery,
    ) -> HttpCluster:
        """Return the node."""
        identity = self.identity
        readiness = Readiness(self.store, gossip_loop.farewell)
        readiness.begin()
        server = GossipServer(
            identity,
            RequestVerifier(identity.ring, identity.name, identity.life, url),
            self.members,
            Answers(self.store),
            trio.current_time,
            self.refused,
        )
        return HttpCluster(
            identity.name,
            url,
            HttpState(identity.name, self.store, self.thread, self.members),
            self.members,
            cookies,
            self.refused,
            readiness=readiness,
            server=server,
            background=self.background,
            event_bus=self.event_bus,
            ending=ending,
            thread=self.thread,
            nursery=nursery,
        )
