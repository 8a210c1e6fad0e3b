"""`HostStream`: the one stream that carries all watches of a process at one node."""

from __future__ import annotations

from contextvars import Context
from math import inf
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.metadata import checked
from clusterkit.actors.middleware import Message
from clusterkit.errors import ClusterError, DecodeError, NodeDown
from clusterkit.names import FEEDS
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.faults import from_fault
from clusterkit.wire import feeds as items

if TYPE_CHECKING:
    from clusterkit.actors.stream import OpenStream
    from clusterkit.runtime.watch.replica import Replica
    from clusterkit.runtime.watch.watcher import Watcher

MAX_MESSAGE: Final = 64 * 1024
"""Most bytes of a message to the host, unless `max_message` is less or one item is larger."""

OVERHEAD: Final = 48
"""Most bytes that an item takes without its texts. A character takes up to 4 more."""


class HostStream:
    """Sends the requests of some replicas, and passes them the answers.

    It ends with its last watch. If it fails, all its watches begin again.

    Attributes:
        node: The name of the host.
        replicas: The replicas that watch through this stream, by the id of their watch.
    """

    def __init__(self, watcher: Watcher, node: str) -> None:
        self.node = node
        self.replicas: dict[int, Replica] = {}
        self._watcher = watcher
        self._runtime = watcher.runtime
        self._last_id = 0
        self._unsent: list[list[list[Any]]] = []
        self._room = 0
        self._has_unsent = trio.lowlevel.ParkingLot()
        self._scope = trio.CancelScope()
        watcher.spawn(self._run)

    def __repr__(self) -> str:
        return f"<HostStream to {self.node} watches={len(self.replicas)}>"

    def add(self, replica: Replica) -> int:
        """Return the id for a new watch. Ids are never reused, so late items are ignored."""
        self._last_id += 1
        self.replicas[self._last_id] = replica
        return self._last_id

    def remove(self, replica: Replica) -> None:
        """End a watch."""
        del self.replicas[replica.id]
        if self.replicas:
            self._send(items.Unwatch(replica.id), 0)
        else:
            self._close()

    def watch(self, replica: Replica, epoch: str, number: int) -> None:
        """Request the events after a position. An empty epoch requests a snapshot."""
        _, actor, feed = replica.key
        metadata = None
        if self._runtime.middleware.outgoing:
            try:  # all subscriptions share the watch, so it gets an empty context
                metadata = Context().run(self._run_middleware, actor, feed)
            except Exception as error:  # noqa: BLE001 - the subscriptions get it
                self._watcher.fail(replica, error)
                return
        texts = [actor, feed, epoch, *(metadata or ()), *(metadata or {}).values()]
        item = items.Watch(replica.id, actor, feed, epoch, number, metadata)
        self._send(item, sum(map(len, texts)))

    def _run_middleware(self, actor: str, feed: str) -> dict[str, str] | None:
        runtime = self._runtime
        message = Message("watch", actor, feed, (), {}, {}, runtime.name, self.node)
        with runtime.middleware.around_sending(message):
            return checked(message.metadata) or None

    def report_name(self, replica: Replica, who: str, *, has_come: bool) -> None:
        """Tell the host that a watcher's name has joined a watch, or has left it."""
        came, went = ([who], []) if has_come else ([], [who])
        self._send(items.Who(replica.id, came, went), len(who))

    def _send(self, item: items.ToHost, characters: int) -> None:
        size = OVERHEAD + 4 * characters
        if not self._unsent or size > self._room:
            self._unsent.append([])
            self._room = min(MAX_MESSAGE, self._runtime.config.max_message - OVERHEAD)
        self._unsent[-1].append(items.as_list(item))
        self._room -= size
        self._has_unsent.unpark()

    def fail(self, error: Exception) -> None:
        """End the stream, and let its watches begin again."""
        self._close()
        for replica in list(self.replicas.values()):
            self._watcher.fail(replica, error)

    def _close(self) -> None:
        self._scope.cancel()
        if self._watcher.hosts.get(self.node) is self:
            del self._watcher.hosts[self.node]

    async def _run(self) -> None:
        runtime = self._runtime
        opened = runtime.stream(self.node, FEEDS, items.FOLLOW, (), {}, inf)
        try:
            with self._scope:
                async with opened as stream, trio.open_nursery() as nursery:
                    nursery.start_soon(self._write, stream)
                    await self._read(stream)
        except* ClusterError as group:
            error: Any = leaves(group)[0]
            self.fail(error.with_traceback(None))

    async def _write(self, stream: OpenStream[Any]) -> None:
        while True:
            while not self._unsent:
                await self._has_unsent.park()
            messages, self._unsent = self._unsent, []
            for message in messages:
                await stream.send(message)

    async def _read(self, stream: OpenStream[Any]) -> None:
        async for message in stream:
            for item in message if type(message) is list else ():
                self._receive(items.read_to_watcher(item))
            # Let the watchers read these events before later ones evict them.
            await trio.lowlevel.checkpoint()
        raise NodeDown(f"{self.node} serves its feeds no more")

    def _receive(self, item: items.ToWatcher | None) -> None:
        if item is None or (replica := self.replicas.get(item.id)) is None:
            return
        if isinstance(item, items.MovedTo):
            self._watcher.follow(replica, item.node)
        elif isinstance(item, items.Failed):
            _, actor, feed = replica.key
            where = {"to": f"{actor}@{self.node}", "event": feed}
            error = from_fault(item.code, item.details, where, [item.attributes])
            self._watcher.fail(replica, error)
        else:
            try:
                replica.receive(item)
            except DecodeError as error:
                is_final = isinstance(item, items.FeedSnapshot)
                self._watcher.fail_decoding(replica, error, is_final=is_final)
