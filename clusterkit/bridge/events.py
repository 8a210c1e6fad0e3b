"""`EventQueue`: a node's events on their way to another thread."""

from __future__ import annotations

from collections import deque
from threading import Lock
from typing import TYPE_CHECKING

import trio

from clusterkit.events import Event, EventsLost

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.client.client import ClusterClient
    from clusterkit.node.node import ClusterNode


class EventQueue:
    """Keeps up to `size` events until another thread takes them; drops the oldest.

    `notify` is called in the node's thread when there is an event, or no more will
    come.

    Attributes:
        is_closed: Whether no more events will come.
    """

    def __init__(self, size: int, notify: Callable[[], object]) -> None:
        self._size = size
        self._notify = notify
        self._lock = Lock()
        self._waiting: deque[Event] = deque()
        self._lost: int | None = None  # 0 if nobody knows how many
        self.is_closed = False

    def __repr__(self) -> str:
        return f"<EventQueue waiting={len(self._waiting)} lost={self._lost}>"

    async def fill(
        self,
        node: ClusterNode | ClusterClient,
        kinds: tuple[type[Event], ...],
        *,
        task_status: trio.TaskStatus[trio.CancelScope],
    ) -> None:
        """Queue the events of a node or client until it ends, or this is cancelled.

        `task_status` gets the cancel scope as soon as the subscription is open.
        """
        try:
            with trio.CancelScope() as scope:
                async with node.events(*kinds) as events:
                    task_status.started(scope)
                    async for event in events:
                        self._put(event)
        finally:
            self.is_closed = True
            self._notify()

    def _put(self, event: Event) -> None:
        with self._lock:
            if isinstance(event, EventsLost):
                self._lost = (self._lost or 0) + event.n
            else:
                if len(self._waiting) >= self._size:
                    self._waiting.popleft()
                    self._lost = (self._lost or 0) + 1
                self._waiting.append(event)
        self._notify()

    def take(self) -> Event | None:
        """Return the next event; None if there is none now."""
        with self._lock:
            if self._lost is not None:
                lost, self._lost = self._lost, None
                return EventsLost(lost)
            return self._waiting.popleft() if self._waiting else None


async def cancel(scope: trio.CancelScope) -> None:
    """End a subscription whose subscriber was cancelled while it began."""
    scope.cancel()
