"""`PollBatcher`: combines the periodic reads of all kinds into one request to the store.

Each kind polls the store in its own trio task. Tasks with the same period wake together,
so their reads join one batch.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from clusterkit.store.batch import BATCH_BYTES, BatchQueue

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction

R = TypeVar("R")

ROWS: Final = 2000
"""Rows after which a batch takes no further read. The event loop handles them in one go."""


class PollBatcher:
    """Schedules the periodic reads of one host, and runs them in batches."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._times: dict[float, float] = {}  # the next wake-up for each period
        self._reads = BatchQueue(database, self._read_all)

    def __repr__(self) -> str:
        return f"<PollBatcher waiting={self._reads.waiting}>"

    def next_time(self, period: float) -> float:
        """Return when the tasks with this period wake next; at most a period from now."""
        now = trio.current_time()
        if now >= self._times.get(period, -inf):
            self._times[period] = now + period
        return self._times[period]

    async def read(self, work: Callable[[Transaction], R], rows: int) -> R:
        """Run a read of about `rows` rows in the next batch; it may raise `StoreError`."""
        # The queue limits a batch by bytes, so `ROWS` rows count as a full batch.
        result: R = await self._reads.submit(work, rows * BATCH_BYTES // ROWS)
        return result

    async def _read_all(self, works: list[Callable[[Transaction], Any]]) -> list[Any]:
        return await self._database.read_in_background(lambda t: [w(t) for w in works])
