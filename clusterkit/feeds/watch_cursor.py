"""`WatchCursor`: how far one watching process has got in the events of one feed.

A *watch* is that process's subscription to the feed. An *epoch* is a snapshot and the
numbered events that follow it. A watch is sent *items*: a `FeedSnapshot`, new `FeedEvents`, or
`Past`, a replay of events that it has missed. `buffer.reaches(n)` says whether the
buffer still has all events after number `n`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.wire.feeds import FeedEvents, FeedSnapshot, Past

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.feeds.subscriber_connection import SubscriberConnection
    from clusterkit.feeds.topic import EpochBuffer, Topic

ITEM_BYTES: Final = 64
"""The most bytes that an item of `wire.feeds` needs in addition to its values."""

_VALUE_BYTES: Final = 5  # the header of each value
_NOTHING: Final = -1  # the position of a watch that has got nothing yet


class CatchUp(NamedTuple):
    """Brings a watcher to a position, by a snapshot or by a replay of the events it missed.

    Attributes:
        buffer: The events of the epoch.
        number: The position that the watcher has afterwards.
        start: The snapshot, or the number of the event after which the replay begins.
    """

    buffer: EpochBuffer
    number: int
    start: bytes | int


def size_of(item: FeedSnapshot | FeedEvents | Past) -> int:
    """Return an upper limit for the bytes of an item."""
    if isinstance(item, FeedSnapshot):
        return ITEM_BYTES + _VALUE_BYTES + len(item.data)
    return ITEM_BYTES + _VALUE_BYTES * len(item.data) + sum(map(len, item.data))


class WatchCursor:
    """The position of one watch in a feed, and what it still has to be sent.

    Attributes:
        id: The number that the watching process has given to this watch.
        topic: The feed, from the admission of the watch until its end.
        names: The names that the subscribers of this watch have given as `who`.
        is_counted: Whether the feed lists these names as present. It does so from the first
            snapshot or replay on.
        error: Why the watch ends. Its last item carries this error.
    """

    __slots__ = (
        "_buffer",
        "_catch_up",
        "_sent",
        "connection",
        "error",
        "id",
        "is_counted",
        "names",
        "topic",
    )

    def __init__(self, connection: SubscriberConnection, id_: int) -> None:
        self.connection = connection
        self.id = id_
        self.topic: Topic | None = None
        self.names: dict[str, None] = {}
        self.is_counted = False
        self.error: BaseException | None = None
        self._buffer: EpochBuffer | None = None
        self._sent = _NOTHING  # the number of the last event that was sent
        self._catch_up: CatchUp | None = None

    def __repr__(self) -> str:
        return (
            f"<WatchCursor {self.id} of {self.connection.origin.name} at {self._sent}>"
        )

    @property
    def has_catch_up(self) -> bool:
        """Whether a snapshot or a replay waits to be sent."""
        return self._catch_up is not None

    def catch_up(self, catch_up: CatchUp) -> None:
        """Schedule a snapshot or a replay. It replaces one that is not sent yet."""
        if self.topic is None:
            return
        self._catch_up = catch_up
        self.connection.schedule(self)
        if not self.is_counted:
            self.is_counted = True
            self.topic.count(self.names, ())

    def update_names(self, came: list[str], went: list[str]) -> None:
        """Add the names of subscribers who came, and remove those of the ones who left."""
        gone = [name for name in went if self.names.pop(name, name) is None]
        new = dict.fromkeys(name for name in came if name not in self.names)
        self.names |= new
        if self.topic is not None and self.is_counted:
            self.topic.count(new, gone)

    def end(self, error: BaseException) -> None:
        """End the watch, after the events that have left the actor so far."""
        if self.error is None:
            self.error = error
            self.close()
            self.connection.schedule(self)

    def close(self) -> None:
        """Leave the feed."""
        topic, self.topic = self.topic, None
        if topic is not None:
            topic.remove(self)

    def take(self, room: int) -> Iterator[FeedSnapshot | FeedEvents | Past]:
        """Yield all that can be sent now. Events are batched up to about `room` bytes."""
        catch_up, self._catch_up = self._catch_up, None
        if catch_up is not None:
            # Send the earlier events first: a watcher that has not asked to catch up
            # must see no gap.
            buffer = self._buffer
            if buffer is not None and buffer.reaches(self._sent):
                through = catch_up.number if buffer is catch_up.buffer else buffer.last
                yield from self._events(buffer, through, room)
            if (item := self._catch_up_item(catch_up)) is not None:
                self._buffer, self._sent = catch_up.buffer, catch_up.number
                yield item
            else:
                self._ask_for_snapshot()
        if (buffer := self._buffer) is None:
            return
        if buffer.reaches(self._sent):
            yield from self._events(buffer, buffer.last, room)
        else:
            self._buffer = None
            self._ask_for_snapshot()

    def _ask_for_snapshot(self) -> None:
        if self.topic is not None:
            self.topic.ask_for_snapshot(self)

    def _catch_up_item(self, catch_up: CatchUp) -> FeedSnapshot | Past | None:
        """Return the item to send, or None if a replay would leave a gap or not fit."""
        buffer, number, start = catch_up
        if isinstance(start, bytes):
            return FeedSnapshot(self.id, buffer.epoch, number, start)
        position = self._buffer, self._sent
        is_contiguous = self._sent == _NOTHING or position == (buffer, number)
        if not (is_contiguous and buffer.reaches(start)):
            return None
        past = Past(self.id, buffer.epoch, start + 1, buffer.between(start, number))
        return past if size_of(past) <= self.connection.item_limit else None

    def _events(
        self, buffer: EpochBuffer, through: int, room: int
    ) -> Iterator[FeedEvents]:
        item, used = FeedEvents(self.id, buffer.epoch, self._sent + 1, []), ITEM_BYTES
        for data in buffer.between(self._sent, through):
            used += (size := _VALUE_BYTES + len(data))
            if used > room and item.data:
                yield item
                item = FeedEvents(
                    self.id, buffer.epoch, item.first + len(item.data), []
                )
                used = ITEM_BYTES + size
            item.data.append(data)
        if item.data:
            self._sent = through
            yield item
