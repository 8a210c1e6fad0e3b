"""`SubscriberConnection`: the stream to one process that watches feeds of this node.

Publishing an event only schedules the watches of its feed. The connection's own task then
sends what they lack, as fast as the stream takes it. So a slow process delays neither an
actor nor another process.

A *watch* is the subscription of that process to one feed, and a `WatchCursor` has its
position. A message on the stream is a list of *items*, which `wire.feeds` defines. A
subscriber may give a *name* (`who`), by which the actor sees who is watching.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.config import KIB
from clusterkit.errors import (
    BadArguments,
    EncodeError,
    MailboxFull,
    MessageTooLarge,
    Moved,
    Rejected,
)
from clusterkit.feeds.host import FeedHost
from clusterkit.feeds.watch_cursor import ITEM_BYTES, WatchCursor, size_of
from clusterkit.names import MAX_WHO
from clusterkit.runtime.faults import fault_forms
from clusterkit.runtime.local_peer import LocalPeer
from clusterkit.wire import feeds as items, messages as m
from clusterkit.wire.stream_values import CHUNK_ROOM

if TYPE_CHECKING:
    from clusterkit.actors.stream import Stream
    from clusterkit.entities.host import EntityHost
    from clusterkit.runtime.local_peer import Origin
    from clusterkit.runtime.runtime import Runtime

MAX_WATCHES: Final = 250_000
MAX_NAMES: Final = 1_000_000
"""The limits for the watches of one connection, and for the subscriber names in them all."""

MESSAGE_BYTES: Final = 64 * KIB
"""A message of this size takes no further item."""

YIELD_EVERY: Final = 200
"""Other tasks get to run after this many requests."""

_LIST_BYTES: Final = 5
"""The bytes that the list around the items of a message takes."""


async def serve(
    runtime: Runtime, entities: EntityHost | None, origin: Origin, stream: Stream
) -> None:
    """Serve the stream of a process. The first one creates the node's `FeedHost`."""
    host = runtime.feeds
    if not isinstance(host, FeedHost):
        host = runtime.feeds = FeedHost(runtime, entities)
    await SubscriberConnection(host, origin, stream).run()


class SubscriberConnection:
    """Reads the requests of one process, and sends it snapshots and events.

    Attributes:
        origin: The peer that stands for the process.
        item_limit: The size in bytes of the largest item that the process can receive.
    """

    def __init__(self, host: FeedHost, origin: Origin, stream: Stream) -> None:
        self.origin = origin
        limit = host.runtime.config.max_message
        if not isinstance(origin, LocalPeer):
            limit = min(limit, origin.max_message)
        # `CHUNK_ROOM` is what the stream adds to each message.
        self.item_limit = limit - CHUNK_ROOM - _LIST_BYTES
        self._host = host
        self._stream = stream
        self._cursors: dict[int, WatchCursor] = {}
        self._ready: dict[WatchCursor, None] = {}  # those with something to send
        self._names = 0  # how many names all watches have
        self._idle = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        return f"<SubscriberConnection {self.origin.name} watches={len(self._cursors)}>"

    async def run(self) -> None:
        """Serve the stream until it ends; then end its watches."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._send)
                is_within_limit = await self._receive()
                nursery.cancel_scope.cancel()
        finally:
            for cursor in list(self._cursors.values()):
                self.forget(cursor)
        if not is_within_limit:
            raise Rejected(
                "this stream asks for watches, but does not read the refusals"
            )

    def schedule(self, cursor: WatchCursor) -> None:
        """Note that a watch has something to send, and wake the sending task."""
        self._ready[cursor] = None
        if self._idle:
            self._idle.unpark()

    def forget(self, cursor: WatchCursor) -> None:
        """Drop a watch, and send nothing more for it."""
        del self._cursors[cursor.id]
        self._ready.pop(cursor, None)
        self._names -= len(cursor.names)
        cursor.close()

    async def _receive(self) -> bool:
        """Handle requests until the stream ends. Return False if refusals pile up unread."""
        async for message in self._stream:
            for index, item in enumerate(message if type(message) is list else (), 1):
                self._handle(items.read_to_host(item))
                if len(self._cursors) > 2 * MAX_WATCHES:
                    return False
                if index % YIELD_EVERY == 0:
                    await trio.lowlevel.checkpoint()
        return True

    def _handle(self, item: items.ToHost | None) -> None:
        if item is None:
            return
        cursor = self._cursors.get(item.id)
        if isinstance(item, items.Watch):
            self._watch(cursor, item)
        elif cursor is not None and isinstance(item, items.Who):
            self._update_names(cursor, item)
        elif cursor is not None:
            self.forget(cursor)

    def _watch(self, cursor: WatchCursor | None, watch: items.Watch) -> None:
        if cursor is None:
            cursor = self._cursors[watch.id] = WatchCursor(self, watch.id)
            if len(self._cursors) > MAX_WATCHES:
                text = f"a process can watch {MAX_WATCHES:,} feeds of one node"
                cursor.end(MailboxFull(f"{text}; close some, or add hosts"))
        if cursor.error is None:  # otherwise the error answers this request
            self._host.watch(cursor, watch)

    def _update_names(self, cursor: WatchCursor, who: items.Who) -> None:
        """Record the names of the subscribers that have joined and left a watch."""
        if self._names + len(who.came) > MAX_NAMES:
            text = f"a process can give {MAX_NAMES:,} names to the feeds of one node"
            cursor.end(MailboxFull(f"{text}; close some subscriptions, or add hosts"))
        elif any(len(name) > MAX_WHO for name in who.came):
            cursor.end(BadArguments(f"who has more than {MAX_WHO} characters"))
        else:
            self._names -= len(cursor.names)
            cursor.update_names(who.came, who.went)
            self._names += len(cursor.names)

    async def _send(self) -> None:
        """Send the items of the scheduled watches, in messages of up to `room` bytes."""
        room = min(MESSAGE_BYTES, self.item_limit)
        while True:
            while not self._ready:
                await self._idle.park()
            ready, self._ready = self._ready, {}
            message, used = list[Any](), 0
            for cursor in ready:
                for item, size in self._items_of(cursor, room):
                    if message and used + size > room:
                        await self._stream.send(message)
                        message, used = [], 0
                    message.append(items.as_list(item))
                    used += size
            if message:
                await self._stream.send(message)

    def _items_of(
        self, cursor: WatchCursor, room: int
    ) -> list[tuple[items.ToWatcher, int]]:
        """Return what a watch has to send now, each item with its size."""
        if self._cursors.get(cursor.id) is not cursor:
            return []
        found: list[tuple[items.ToWatcher, int]] = []
        for item in cursor.take(room):
            if (size := size_of(item)) > self.item_limit:
                is_snapshot = isinstance(item, items.FeedSnapshot)
                what = "the snapshot" if is_snapshot else "an event"
                cursor.end(
                    MessageTooLarge(
                        f"{what} of this feed takes {size:,} bytes, and at most "
                        f"{self.item_limit:,} fit; make it smaller, or raise max_message"
                    )
                )
                break
            found.append((item, size))
        if cursor.error is not None:
            found.append(self._last_item(cursor.id, cursor.error))
            self.forget(cursor)
        return found

    def _last_item(self, id_: int, error: BaseException) -> tuple[items.ToWatcher, int]:
        """Return the item that ends a watch, shortened as far as it takes to fit."""
        if isinstance(error, Moved):
            node = error.node or ""
            return items.MovedTo(id_, node), ITEM_BYTES + len(node.encode())

        def size(record: list[Any]) -> int:
            room = self.item_limit - ITEM_BYTES
            return ITEM_BYTES + len(self._host.runtime.encode(record, room))

        # The encodings of the error, from the most detailed to the shortest.
        *forms, shortest = fault_forms(error, size)
        for fields in forms:
            with suppress(EncodeError, MessageTooLarge):
                return items.Failed(id_, *fields), size([m.FAULT, 0, *fields])
        return items.Failed(id_, *shortest), size([m.FAULT, 0, *shortest])
