"""`PollBatcher`: combines the periodic reads of all kinds into one request to the store.

The posts, and the reminders and tasks of each kind, are polled by separate trio tasks. All
periods count from one origin. So these tasks wake together, and their reads join one batch
unless a task reaches a trio checkpoint before its read.

Do not add reads for metrics here. Such a read may scan many dead rows, and all wake-ups would
wait for it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

import trio

from clusterkit.store.state.batch import BATCH_BYTES, BatchQueue

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.store.database import Database
    from clusterkit.store.engine import Transaction

Q = TypeVar("Q")
R = TypeVar("R")

Query: TypeAlias = "Callable[[list[Q], Transaction], list[R]]"
"""Returns a result for each of its items."""

ROWS: Final = 2000
"""Rows at which a batch is full. The event loop handles the rows of a batch in one go."""


class PollBatcher:
    """Schedules the periodic reads of one host, and runs them in batches."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._origin = trio.current_time()
        self._reads = BatchQueue(database, self._read_all)

    def __repr__(self) -> str:
        return f"<PollBatcher waiting={self._reads.waiting}>"

    def next_time(self, period: float) -> float:
        """Return when the tasks with this period wake next; at most a period from now."""
        now = trio.current_time()
        periods = round((now - self._origin) / period)
        nearest = self._origin + periods * period
        return nearest if nearest > now else self._origin + (periods + 1) * period

    async def read(self, work: Callable[[Transaction], R], rows: int) -> R:
        """Run a read of about `rows` rows in the next batch; it may raise `StoreError`."""
        result: R = await self.read_for(_run_each, work, rows)
        return result

    async def read_for(self, query: Query[Q, R], item: Q, rows: int) -> R:
        """Return the result for one item. A batch runs a query once for all its items."""
        # The queue limits a batch by bytes, so `ROWS` rows count as a full batch.
        result: R = await self._reads.submit((query, item), rows * BATCH_BYTES // ROWS)
        return result

    async def _read_all(self, reads: list[tuple[Query[Any, Any], Any]]) -> list[Any]:
        items: dict[Query[Any, Any], list[Any]] = {}
        for query, item in reads:
            items.setdefault(query, []).append(item)
        results, _ = await self._database.request(
            lambda t: {query: iter(query(its, t)) for query, its in items.items()},
            "poll",
        )
        return [next(results[query]) for query, _ in reads]


def _run_each(
    works: list[Callable[[Transaction], Any]], transaction: Transaction
) -> list[Any]:
    return [work(transaction) for work in works]
