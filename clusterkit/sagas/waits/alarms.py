"""`AlarmScheduler`: wakes the parked tasks of one kind when their alarms are due.

An alarm is claimed and retried like a reminder. The commit that unparks its task removes it.

This scheduler does not poll periodically. A host knows the alarms that it has set itself.
It learns of other hosts' alarms from the sweep of `TaskRecovery`, which runs regularly and
after each change of the hosts.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.turn import WAKE
from clusterkit.entities.reminders.scheduler import POLL, ReminderScheduler
from clusterkit.entities.reminders.sql import next_claims
from clusterkit.errors import StoreError
from clusterkit.names import OWNER
from clusterkit.store.search.index_build import build_or_warn
from clusterkit.store.tasks.alarm_rows import ALARMS
from clusterkit.store.tasks.indexes import (
    ACTIVE_INDEX,
    ALARM_INDEX,
    FAILING_INDEX,
    PARKED_INDEX,
)

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Transaction


class AlarmScheduler(ReminderScheduler):
    """Delivers the alarms of a kind on one host. It starts once an alarm is expected."""

    # Alarms are never held, because no command could list or resume them.
    holds = False

    def __init__(self, host: EntityHost, kind: str) -> None:
        self._database = host.store.database()
        super().__init__(host, kind + ALARMS)
        self._has_begun = False

    def seconds_to_first(self, transaction: Transaction) -> tuple[float, int]:
        """Return the seconds until an alarm can be claimed, and the store's time."""
        [(first, now)] = next_claims([self._kind], transaction)
        return inf if first is None else (first - now) / 1e6, now

    def expect(self, seconds: float) -> None:
        """Record that an alarm is due after this time."""
        if self._has_begun:
            self._expect(seconds)
        elif seconds < inf:
            self._has_begun = True
            self._runtime.spawn(self.run)
            self._database.spawn(self._add_indexes)

    def _next_poll(self) -> float:
        return inf

    async def _poll(self) -> None:
        try:
            await super()._poll()
        except StoreError:
            self._expect(POLL)
            raise
        # The poll may have left due alarms unclaimed, for lack of capacity.
        if self._count:
            self._expect(POLL)

    async def _call(self, entity: str, name: str, timeout: float) -> Any:
        await self._host.admission.deadlines.wait(trio.Event())
        args = "alarm", int(name)
        return await self._runtime.call(OWNER, entity, WAKE, args, {}, timeout)

    def _report(self, event: str, error: Exception, **fields: Any) -> None:
        event = "tasks_wait" if event == "reminder_failed" else "tasks_not_read"
        super()._report(event, error, entity=fields.get("entity"))

    async def _add_indexes(self) -> None:
        for index, cost in (
            (ACTIVE_INDEX, "each search for lost tasks reads the parked ones"),
            (FAILING_INDEX, "each page of failing tasks reads all of them"),
            (PARKED_INDEX, "each host reads all parked tasks at its start"),
            (ALARM_INDEX, "each host reads all alarms at its start"),
        ):
            await build_or_warn(index, self._database, cost)
