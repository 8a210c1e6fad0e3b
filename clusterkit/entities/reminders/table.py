"""`ReminderTable`: one host's access to the stored reminders of one kind."""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING

from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.clock_watch import ClockWatch
from clusterkit.entities.reminders.schedule import SECOND
from clusterkit.store.batch import BatchQueue

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.reminders.rows import Id
    from clusterkit.entities.reminders.schedule import Schedule
    from clusterkit.store.database import Database


class ReminderTable:
    """Reads and changes reminders. Each method may raise `StoreError`.

    Args:
        database: The node's.
        kind: The kind of the entities.
        expect: Called after changes, with the seconds until the first of these
            reminders can be claimed.

    Attributes:
        clock: Sees the store's time in each answer.
    """

    def __init__(
        self, database: Database, kind: str, expect: Callable[[float], None]
    ) -> None:
        self.clock = ClockWatch(database, kind, self.change_all)
        self._database = database
        self._kind = kind
        self._expect = expect
        self._changes = BatchQueue(database, self.change_all)

    def __repr__(self) -> str:
        return f"<ReminderTable {self._kind} waiting={self._changes.waiting}>"

    async def change(
        self, id: Id, change: sql.Change, version: int | None = None
    ) -> sql.Result:
        """Apply a change in the next batch; see `sql.Request`."""
        return await self._changes.submit(sql.Request(id, change, version))

    async def change_all(self, requests: list[sql.Request]) -> list[sql.Result]:
        """Apply changes in one transaction."""
        work = partial(sql.change_all, self._kind, requests)
        results = await self._database.transact(work)
        now, changed = results[0].now, [r.kept for r in results if r.kept is not None]
        self.clock.see(now, changed)
        self._expect(min((kept.retry - now for kept in changed), default=inf) / SECOND)
        return results

    async def of_key(self, key: str) -> tuple[dict[str, Schedule], int]:
        """Return the reminders of an entity by name, and the store's time."""
        work = partial(sql.of_key, self._kind, key)
        found, _ = await self._database.request(work, "read")
        return found

    async def next_claim(self) -> float:
        """Return the seconds until a reminder can be claimed."""
        work = partial(sql.next_claim, self._kind)
        (first, now), _ = await self._database.request(work, "read")
        self.clock.see(now)
        return inf if first is None else (first - now) / SECOND

    async def claim(self, most: int) -> dict[Id, Schedule]:
        """Claim due reminders. If the answer is lost, they wait for the lease to end."""
        return await self._database.transact(partial(sql.claim, self._kind, most))
