"""`UpdateBuffer`: consecutive events of a feed, decoded once for all local watchers.

Only the node's thread changes it. Watchers in other threads read it without a lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.core.event_buffer import EventBuffer

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.actors.subscription import Update
    from clusterkit.core.event_buffer import BufferBudget


class UpdateBuffer:
    """The latest events of a feed, without a gap. After a gap a new buffer replaces it.

    Args:
        number: The number before that of the first event.

    Attributes:
        epoch: The id of the actor's run that has published the events.
        events: The updates, each with its number.
        snapshot: The latest snapshot with its number, while it is fresh.
        is_over: Whether no event will be added.
    """

    __slots__ = ("epoch", "events", "is_over", "snapshot")

    def __init__(self, budget: BufferBudget, epoch: str, number: int) -> None:
        self.epoch = epoch
        self.events: EventBuffer[tuple[int, Update[Any]]] = EventBuffer(budget, number)
        self.snapshot: tuple[int, Update[Any]] | None = None
        self.is_over = False

    def __repr__(self) -> str:
        return f"<UpdateBuffer {self.epoch} {self.events!r}>"

    def read(self, number: int) -> Update[Any] | None:
        """Return an event, in any thread.

        None means that it was dropped, or that the node's thread is just changing the
        buffer. Only that thread can tell which.
        """
        try:
            found, update = self.events.at(number)
        except (IndexError, TypeError):
            return None
        return update if found == number else None

    def extend(self, updates: Iterable[tuple[Update[Any], int]]) -> None:
        """Add the next events, each with its encoded size."""
        _fill(self.events, updates)

    def replace(
        self,
        budget: BufferBudget,
        after: int,
        updates: Iterable[tuple[Update[Any], int]],
    ) -> None:
        """Replace the events by a replay that begins earlier and includes the newest one."""
        old, new = self.events, EventBuffer[Any](budget, after)
        _fill(new, updates)
        self.events = new
        old.drop_through(old.last)

    def forget_snapshot(self) -> None:
        """Drop the snapshot, so that later subscriptions request a new one."""
        self.snapshot = None


def _fill(buffer: EventBuffer[Any], updates: Iterable[tuple[Update[Any], int]]) -> None:
    for update, size in updates:
        buffer.append((buffer.last + 1, update), size)
