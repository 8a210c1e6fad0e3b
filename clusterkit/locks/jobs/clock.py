"""`JobClock`: the store's time for one job. Jobs that ask together share one request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.store.clock_guard import ClockGuard
from clusterkit.store.state.batch import BatchQueue

if TYPE_CHECKING:
    from clusterkit.store.database import Database


def shared_readings(database: Database) -> BatchQueue[None, int]:
    """Return a queue that answers each batch with one reading of the store's clock."""

    async def read(requests: list[None]) -> list[int]:
        [(now,)] = await database.read("select {wall}")
        return [int(now)] * len(requests)

    return BatchQueue(database, read)


class JobClock(ClockGuard):
    """A `ClockGuard` that reads through a queue of `shared_readings`."""

    def __init__(self, database: Database, readings: BatchQueue[None, int]) -> None:
        super().__init__(database)
        self._readings = readings

    async def read(self) -> int:
        """Return the store's time, or raise `StoreError`."""
        asked_at = self._local_time()
        now = await self._readings.submit(None)
        self.see(now, asked_at)
        return now
