"""`BlockingClient`: a `ClusterClient` for any thread."""

from __future__ import annotations

from clusterkit.blocking import facades
from clusterkit.blocking.bridge import Bridge
from clusterkit.blocking.messaging import BlockingMessaging
from clusterkit.bridge.facades import ClientFacade
from clusterkit.client.client import ClusterClient


class BlockingClient(BlockingMessaging[ClusterClient], ClientFacade[Bridge]):
    """A client of a cluster, for any thread; `blocking.create_client` yields it.

    It has the methods and properties of `ClusterClient`, and each method blocks until
    it is done.

    Args:
        bridge: The bridge to the client's thread.

    Attributes:
        kernel: Links to nodes.
        channels: Publish and subscribe.
        cookies: The cookies of this client.
    """

    def __init__(self, bridge: Bridge) -> None:
        super().__init__(bridge)
        self.channels = facades.BlockingClientChannels(bridge, lambda c: c.channels)
