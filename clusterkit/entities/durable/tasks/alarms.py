"""`AlarmScheduler`: wakes the parked tasks of one kind when their alarms are due.

An alarm is claimed and retried like a reminder. The commit that unparks its task removes it.

This scheduler has no periodic poll. A host knows the alarms that it has set. It learns of the
others from the sweep of `TaskRecovery`, which also follows each change of the hosts.
"""

from __future__ import annotations

import logging
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from clusterkit.actors.turn import WAKE
from clusterkit.entities.reminders.scheduler import POLL, Scheduler
from clusterkit.entities.reminders.sql import next_claims
from clusterkit.errors import StoreError
from clusterkit.logs import log
from clusterkit.names import OWNER
from clusterkit.store.batch import BatchQueue
from clusterkit.store.dialect import Dialect
from clusterkit.store.index_build import build
from clusterkit.store.step_rows import ACTIVE_INDEX, ALARMS, FAILING_INDEX

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Transaction
    from clusterkit.store.indexes import TableIndex

logger = logging.getLogger("clusterkit.store")


class AlarmScheduler(Scheduler):
    """Delivers the alarms of a kind for one host. It begins with the first alarm."""

    def __init__(self, host: EntityHost, kind: str) -> None:
        self._database = database = host.store.database()
        super().__init__(host, kind + ALARMS, BatchQueue(database, self._read_first))
        self._has_begun = False

    def seconds_to_first(self, transaction: Transaction) -> float:
        """Return the seconds until an alarm in the store can be claimed."""
        [(first, now)] = next_claims([self._kind], transaction)
        return inf if first is None else (first - now) / 1e6

    def expect(self, seconds: float) -> None:
        """Note that an alarm is due after this time."""
        if self._has_begun:
            self._expect(seconds)
        elif seconds < inf:
            self._has_begun = True
            self._runtime.spawn(self.run)
            self._database.spawn(self._add_indexes)

    async def _read_first(self, kinds: list[str]) -> list[tuple[int | None, int]]:
        return await self._database.read_in_background(partial(next_claims, kinds))

    async def _watch_clock(self) -> None:
        """Do nothing, since that search would read all alarms."""

    def _next_poll(self) -> float:
        return inf

    async def _poll(self) -> None:
        try:
            await super()._poll()
        except StoreError:
            self._expect(POLL)
            raise
        if self._count:  # it may have left alarms for lack of room
            self._expect(POLL)

    async def _call(self, entity: str, name: str, timeout: float) -> Any:
        args = "alarm", int(name)
        return await self._runtime.call(OWNER, entity, WAKE, args, {}, timeout)

    def _report(self, event: str, error: Exception | str, **fields: Any) -> None:
        event = "tasks_wait" if event == "reminder_failed" else "tasks_not_read"
        super()._report(event, error, entity=fields.get("entity"))

    async def _add_indexes(self) -> None:
        await self._add_index(
            ACTIVE_INDEX, "search for lost tasks reads the parked ones"
        )
        await self._add_index(FAILING_INDEX, "page of failing tasks reads all of them")

    async def _add_index(self, index: TableIndex, cost: str) -> None:
        try:
            await build(index, self._database)
        except StoreError as error:
            at = self._database.location
            sql = Dialect(at.engine, at.prefix, at.schema).render(
                index.create(at.engine)
            )
            text = (
                f"the index {index} is not built, so each {cost}: {error}; let an "
                f"administrator run `{sql}`"
            )
            log(logger, logging.WARNING, "index_not_built", error=text)
