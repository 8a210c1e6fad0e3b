"""`Topic`: one feed of one actor, with its latest events and those who watch it.

A *watch* is one process's subscription to the feed, and a `WatchCursor` has its
position. An *epoch* is a snapshot and the numbered events that follow it. A new one
begins whenever the actor starts, or its state changes without an event.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.feeds import WatchersChanged
from clusterkit.core.event_buffer import EventBuffer
from clusterkit.feeds.watch_cursor import CatchUp

if TYPE_CHECKING:
    from collections.abc import Collection

    from clusterkit.core.event_buffer import BufferBudget
    from clusterkit.feeds.feed_source import FeedSource
    from clusterkit.feeds.watch_cursor import WatchCursor


class EpochBuffer(EventBuffer[bytes]):
    """The latest events of one epoch, from which watchers are served and can resume.

    Attributes:
        epoch: The random id of the epoch.
    """

    __slots__ = ("epoch",)

    def __init__(self, budget: BufferBudget, epoch: str) -> None:
        super().__init__(budget)
        self.epoch = epoch


class Topic:
    """A feed that is watched, or was until lately.

    Attributes:
        source: The actor that publishes it.
        buffer: The events of the current epoch, or None until its snapshot is taken.
        cursors: The watches.
        waiting: The watches that need a snapshot which is not taken yet.
        left_at: The time at which the latest watch ended.
    """

    __slots__ = (
        "_changed",
        "_counts",
        "_names",
        "buffer",
        "cursors",
        "left_at",
        "name",
        "source",
        "waiting",
    )

    def __init__(self, source: FeedSource, name: str) -> None:
        self.source = source
        self.name = name
        self.buffer: EpochBuffer | None = None
        self.cursors: dict[WatchCursor, None] = {}
        self.waiting: dict[WatchCursor, None] = {}
        self.left_at = 0.0
        self._counts: dict[str, int] = {}  # how many watches have each name
        self._changed: dict[str, None] = {}  # names that the actor was not told of
        self._names: frozenset[str] | None = None

    def __repr__(self) -> str:
        return f"<Topic {self.source.name} {self.name} watches={len(self.cursors)}>"

    @property
    def has_work(self) -> bool:
        """Whether it needs the actor, for a snapshot or for `WatchersChanged`."""
        return bool(self.waiting or self._changed)

    def add(self, cursor: WatchCursor, epoch: str, number: int) -> None:
        """Add a watch. Replay the events after its position, or else send a snapshot."""
        cursor.topic, self.cursors[cursor], buffer = self, None, self.buffer
        # `reaches` says whether the buffer still has all events after that number.
        has_all = (
            buffer is not None and buffer.epoch == epoch and buffer.reaches(number)
        )
        if buffer is not None and has_all and not cursor.has_catch_up:
            cursor.catch_up(CatchUp(buffer, buffer.last, number))
        else:
            self.ask_for_snapshot(cursor)

    def remove(self, cursor: WatchCursor) -> None:
        """Forget a watch that has ended."""
        del self.cursors[cursor]
        self.waiting.pop(cursor, None)
        self.left_at = self.source.host.runtime.now()
        if cursor.is_counted:  # its names are listed as present
            self.count((), cursor.names)

    def ask_for_snapshot(self, cursor: WatchCursor) -> None:
        """Let a watch get the next snapshot."""
        self.waiting[cursor] = None
        self.source.request_callback()

    def append(self, data: bytes) -> None:
        """Send an event."""
        assert self.buffer is not None  # noqa: S101 - held events end with their epoch
        self.buffer.append(data, len(data))
        for cursor in self.cursors:
            cursor.connection.schedule(cursor)

    def end_epoch(self) -> None:
        """Take no more events, until all watches get a new snapshot."""
        self.buffer, self.waiting = None, self.cursors.copy()

    # Presence: the names that subscribers have given as `who`.

    @property
    def names(self) -> frozenset[str]:
        """The names of the watchers."""
        if self._names is None:
            self._names = frozenset(self._counts)
        return self._names

    def count(self, came: Collection[str], went: Collection[str]) -> None:
        """Record the subscriber names that one watch has gained and lost."""
        counts = self._counts
        for names, step in ((came, 1), (went, -1)):
            for name in names:
                before = counts.pop(name, 0)
                if before + step:
                    counts[name] = before + step
                if not (before and before + step):
                    self._names = None
                    if self._changed.pop(name, name) is not None:  # two changes cancel
                        self._changed[name] = None
        if self._changed:
            self.source.request_callback()

    def take_changes(self) -> WatchersChanged | None:
        """Return how the names have changed since the last call; None if they have not."""
        if not self._changed:
            return None
        changed, self._changed = frozenset(self._changed), {}
        came = frozenset(name for name in changed if name in self._counts)
        return WatchersChanged(self.name, came, changed - came)
