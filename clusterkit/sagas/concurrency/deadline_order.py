"""`DeadlineOrder`: lets a deadline that has passed win its race, also on a busy host.

Say a `sleep` races a step. The sleep is due at 10:00:00, but the host admits its wake-up only
at 10:00:02. The step returns at 10:00:01. The step then waits in this queue, so that the
sleep is stored first.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.runner import Latch


class DeadlineOrder:
    """Queues a run's passed deadlines, and the steps and waits that became ready later."""

    __slots__ = ("_new_event", "_queue")

    def __init__(self, new_event: Callable[[], Latch]) -> None:
        self._new_event = new_event
        self._queue: OrderedDict[str, Latch | None] = OrderedDict()

    def __repr__(self) -> str:
        return f"<DeadlineOrder queued={len(self._queue)}>"

    @property
    def is_empty(self) -> bool:
        """Whether the queue is empty, so that no step or wait is delayed."""
        return not self._queue

    def add(self, name: str) -> None:
        """Record that the deadline of a wait has passed."""
        self._queue[name] = None

    async def wait(self, name: str) -> None:
        """Block until a step or wait is first in the queue, and then remove that entry.

        The caller must queue the transaction of that step or wait at once, to keep the order.
        """
        if not self._queue:
            return
        try:
            await self.lead(name)
        finally:
            self.discard(name)

    async def lead(self, name: str) -> None:
        """Block until a step or wait is first in the queue. It stays first until `discard`."""
        self._queue[name] = is_first = self._new_event()
        if next(iter(self._queue)) != name:
            await is_first.wait()

    def discard(self, name: str) -> None:
        """Take a step or wait out of the queue, and wake the entry that is now first."""
        self._queue.pop(name, None)
        if (is_first := next(iter(self._queue.values()), None)) is not None:
            is_first.set()
