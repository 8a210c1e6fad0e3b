"""`DeadlineOrder`: lets a deadline that has passed win its race, also on a busy host.

Say a `sleep` races a step. The sleep is due at 10:00:00, but the host admits its wake-up only
at 10:00:02. The step returns at 10:00:01. It then waits in this queue, so that the sleep is
stored first.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.runner import Latch


class DeadlineOrder:
    """The queue of a run's passed deadlines, and of the verbs that became ready after them."""

    __slots__ = ("_new_event", "_queue")

    def __init__(self, new_event: Callable[[], Latch]) -> None:
        self._new_event = new_event
        self._queue: OrderedDict[str, Latch | None] = OrderedDict()

    def __repr__(self) -> str:
        return f"<DeadlineOrder queued={len(self._queue)}>"

    @property
    def is_empty(self) -> bool:
        """Whether no verb has to wait."""
        return not self._queue

    def add(self, name: str) -> None:
        """Note that the deadline of a verb has passed."""
        self._queue[name] = None

    async def wait(self, name: str) -> None:
        """Wait until a verb is first in the queue, and then remove it.

        The caller must queue the verb's turn at once, to keep the order.
        """
        if not self._queue:
            return
        try:
            await self.lead(name)
        finally:
            self.discard(name)

    async def lead(self, name: str) -> None:
        """Wait until a verb is first in the queue. It then blocks the others until `discard`."""
        self._queue[name] = is_first = self._new_event()
        if next(iter(self._queue)) != name:
            await is_first.wait()

    def discard(self, name: str) -> None:
        """Take a verb out of the queue, and wake the first one."""
        self._queue.pop(name, None)
        if (is_first := next(iter(self._queue.values()), None)) is not None:
            is_first.set()
