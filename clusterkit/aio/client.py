"""`AioClient`: a `ClusterClient` for asyncio tasks."""

from __future__ import annotations

from functools import cached_property

from clusterkit.aio import facades
from clusterkit.aio.bridge import Bridge
from clusterkit.aio.messaging import AioMessaging
from clusterkit.blocking.bridge import Bridge as BlockingBridge
from clusterkit.blocking.client import BlockingClient
from clusterkit.bridge.facades import ClientFacade
from clusterkit.client.client import ClusterClient


class AioClient(AioMessaging[ClusterClient], ClientFacade[Bridge]):
    """A client of a cluster, for asyncio; `clusterkit.aio.create_client` yields it.

    It has the methods and properties of `ClusterClient`. Every method is awaited except
    `ref`, `entity`, `proxy`, `events` and `stream`.

    Args:
        bridge: The bridge to the client's thread.

    Attributes:
        kernel: Links to nodes.
        channels: Publish and subscribe.
        cookies: The cookies of this client.
    """

    def __init__(self, bridge: Bridge) -> None:
        super().__init__(bridge)
        self.channels = facades.AioClientChannels(bridge, lambda c: c.channels)

    @cached_property
    def blocking(self) -> BlockingClient:
        """The same client for plain threads, such as those of `def` views in FastAPI."""
        return BlockingClient(BlockingBridge(self._bridge.thread))
