"""`ReminderTable`: one host's access to the stored reminders of one kind."""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.clock import SECOND
from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.arguments import checked_timing
from clusterkit.entities.reminders.clock_watch import ClockWatch
from clusterkit.store.clock_guard import JUMP, ClockGuard
from clusterkit.store.state.batch import BatchQueue
from clusterkit.store.store_clock import StoreClock

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.poll_batcher import PollBatcher
    from clusterkit.entities.reminders.rows import Id
    from clusterkit.entities.reminders.schedule import Schedule, Timing
    from clusterkit.store.database import Database

MAX_CLOCK_AGE: Final = 2.0
"""Seconds for which a reading of the store's clock is used. Each poll makes a new one."""

CLAIMS_PER_PASS: Final = 32
"""Once in this many claims, the search restarts at the beginning of the index, where a reminder
may have been added."""


class ReminderTable:
    """Reads and changes reminders. Each async method may raise `StoreError`.

    Args:
        polls: Runs the periodic reads of the host.
        on_change: Called after changes, with the seconds until the first of these
            reminders can be claimed.

    Attributes:
        clock: Estimates the store's time, counting from the request of each reading.
        guard: Tells whether the store's time can be trusted.
        clock_watch: Watches the store's time in each answer for jumps.
        held: The held reminders that it has seen; see `HeldReminders`.
    """

    def __init__(
        self,
        database: Database,
        kind: str,
        polls: PollBatcher,
        on_change: Callable[[float], None],
    ) -> None:
        self.clock = StoreClock()
        self.guard = ClockGuard(database)
        self.clock_watch = ClockWatch(database, kind, self.change_all)
        self.held: dict[Id, None] = {}
        self._database = database
        self._kind = kind
        self._on_change = on_change
        self._changes = BatchQueue(database, self.change_all)
        self._reads = BatchQueue(database, self._read_all)
        self._polls = polls
        self._earliest, self._claims = sql.EARLIEST, 0

    def __repr__(self) -> str:
        return f"<ReminderTable {self._kind} waiting={self._changes.waiting}>"

    async def change(
        self, id: Id, change: sql.Change, version: int | None = None
    ) -> sql.ChangeResult:
        """Apply a change in the next batch; see `sql.ChangeRequest`."""
        return await self._changes.submit(sql.ChangeRequest(id, change, version))

    async def change_all(
        self, requests: list[sql.ChangeRequest]
    ) -> list[sql.ChangeResult]:
        """Apply changes in one transaction."""
        work = partial(sql.change_all, self._kind, requests)
        results = await self._database.transact(work)
        for request, (stored, _, _) in zip(requests, results, strict=True):
            if stored and stored.is_held:
                self.held[request.id] = None
        self.note([r.stored for r in results if r.stored is not None], results[0].now)
        return results

    def note(self, changed: list[Schedule], now: int) -> None:
        """Tell the scheduler of schedules that the store has at its time `now`."""
        self.clock_watch.see(now, changed)
        self._on_change(min((s.retry - now for s in changed), default=inf) / SECOND)

    def timing(self, at: object, after: object, every: object, zone: object) -> Timing:
        """Return `checked_timing`, guarded against a clock of the store that is behind."""
        timing = checked_timing(at, after, every, zone)
        return timing._replace(earliest=self.guard.earliest())

    async def now(self) -> int:
        """Return the store's time, or one that is a little later; mostly without a read."""
        if trio.current_time() > self.clock.read_at + MAX_CLOCK_AGE:
            await self._reads.submit(None)
        return self.estimate()

    def estimate(self) -> int:
        """Return the store's time without a read, however old the last reading is."""
        return self.clock.now()

    async def of_id(self, id: Id) -> tuple[Schedule | None, int]:
        """Return one reminder, and the store's time. It locks nothing."""
        return await self._reads.submit(id)

    async def _read_all(
        self, ids: list[Id | None]
    ) -> list[tuple[Schedule | None, int]]:
        """Read the store's time, and the reminders; None asks for the time alone."""
        work = partial(sql.of_ids_now, self._kind, [*filter(None, dict.fromkeys(ids))])
        asked_at = trio.current_time()
        (found, now), _ = await self._database.request(work, "read")
        self.set_clock(asked_at, now)
        return [(None if at is None else found[at], now) for at in ids]

    def set_clock(self, asked_at: float, now: int) -> None:
        """Take the store's time from the answer to a request."""
        self.guard.see(now, asked_at)
        if self.clock.update(now, asked_at):
            self.clock_watch.see(now)

    async def of_key(self, key: str) -> tuple[dict[str, Schedule], int]:
        """Return the reminders of an entity by name, and the store's time."""
        work = partial(sql.of_key, self._kind, key)
        found, _ = await self._database.request(work, "read")
        return found

    async def next_claim(self) -> float:
        """Return the seconds until a reminder can be claimed."""
        self._earliest = sql.EARLIEST
        asked_at = trio.current_time()
        first, now = await self._polls.read_for(sql.next_claims, self._kind, 2)
        self.set_clock(asked_at, now)
        return inf if first is None else (first - now) / SECOND

    async def claim(self, most: int) -> dict[Id, Schedule]:
        """Claim due reminders. If the answer is lost, they wait for the lease to end.

        If a claim finds at least `most` reminders, the next one begins at the earliest `retry`
        that they had. That skips the old index entries of earlier claims, which PostgreSQL
        keeps while another transaction is open. The search restarts at the beginning after
        `next_claim`, and once in `CLAIMS_PER_PASS` claims.
        """
        work = partial(sql.claim, self._kind, most, latest=self.guard.now() + JUMP)
        found = await self._database.transact(partial(work, earliest=self._earliest))
        self._earliest, self._claims = sql.EARLIEST, self._claims + 1
        if len(found) >= most and self._claims % CLAIMS_PER_PASS:
            self._earliest = min(schedule.retry for schedule in found.values())
        return found
