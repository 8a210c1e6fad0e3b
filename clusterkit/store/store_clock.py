"""`StoreClock`: a node's estimate of the store's time, between two readings of it.

The store's clock decides when answers expire, and when posts and reminders fall due,
because the clocks of nodes differ. Most queries return the store's time along with their
rows. The estimate is the last such reading, plus the time that has passed since then on the
node's monotonic clock.

Leases do not use this estimate; see `lease_clock`. A caller of a durable entity may have no
store of its own, so it learns the store's time from the entity's host; see
`runtime.send.durable_calls`.
"""

from math import inf

import trio


class StoreClock:
    """Estimates the store's time, in microseconds since 1970.

    Attributes:
        read_at: The time of the last reading on trio's clock; `-inf` before the first.
    """

    def __init__(self) -> None:
        self.read_at = -inf
        self._local_time = trio.lowlevel.current_clock().current_time
        self._offset = 0.0

    def now(self) -> int:
        """Return the store's time. It has no meaning before the first `update`."""
        return round(self._local_time() * 1e6 + self._offset)

    def update(self, reading: int, asked_at: float | None = None) -> bool:
        """Base the estimate on a time that the store has returned.

        The store has read its clock at some moment between the request and the answer.

        Args:
            reading: The store's time.
            asked_at: When the request began, on trio's clock. With it, the estimate counts
                from the request, and is a little ahead of the store. Without it, the
                estimate counts from the answer, and is a little behind.

        Returns:
            False if the reading is ignored, because a later request was answered first.
        """
        read_at = self._local_time() if asked_at is None else asked_at
        if read_at < self.read_at:
            return False
        self.read_at, self._offset = read_at, reading - read_at * 1e6
        return True

    def until_due(self, transaction: object) -> float:
        """Return infinity, since an estimate waits for nothing; see `ClockUser`."""
        return inf

    def clock_skipped(self, seconds: float) -> None:
        """Move the estimate along with the clock of a simulated store."""
        self._offset += seconds * 1e6
