"""The actor `_feeds`, to which each process that watches this node opens one stream.

It imports the rest of this package when the first stream opens.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.server import GenServer
from clusterkit.actors.stream_handlers import stream

if TYPE_CHECKING:
    from clusterkit.actors.stream import Stream
    from clusterkit.entities.host import EntityHost


class FeedServer(GenServer):
    """Takes the streams of watching processes."""

    _lingers = False  # the node's shutdown does not wait for its open streams

    def __init__(self, entities: EntityHost | None) -> None:
        self._entities = entities

    @stream
    async def follow(self, connection: Stream) -> None:
        """Read requests and send updates (`wire.feeds`), until the other end leaves."""
        from clusterkit.feeds.host import FeedHost  # noqa: PLC0415
        from clusterkit.feeds.subscriber_connection import SubscriberConnection  # noqa: PLC0415

        runtime = self._clusterkit_process.runtime
        host = runtime.feeds
        if not isinstance(host, FeedHost):
            host = runtime.feeds = FeedHost(runtime, self._entities)
        await SubscriberConnection(host, self.caller.origin, connection).run()
