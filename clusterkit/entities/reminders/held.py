"""`HeldReminders`: the held reminders that a host knows, for its metric.

No index finds held reminders. A host knows those that it has held itself, and those that its
`ClockWatch` has found, since their next try is far ahead. That search runs after the
host's start. It runs again after a change of the hosts, since a host that has left may have
been the only one that knew of a held reminder.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from clusterkit.entities.failures import HELD_REMINDER_TRY
from clusterkit.entities.reminders import sql
from clusterkit.store.state.batch import BATCH

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.entities.reminders.table import ReminderTable

SEARCH_PAUSE: Final = 240.0
"""The least seconds between two searches that changes of the hosts cause. The alert for held
reminders lasts longer than this."""


class HeldReminders:
    """Keeps `ReminderTable.held` up to date, for one kind."""

    def __init__(self, host: EntityHost, kind: str, table: ReminderTable) -> None:
        self._host, self._kind, self._table = host, kind, table
        self._changes, self._searched = host.directory.changes, host.runtime.now()

    def __repr__(self) -> str:
        return f"<HeldReminders {len(self._table.held)} of {self._kind}>"

    async def refresh(self) -> None:
        """Reread the next page of held reminders, and forget those that are no longer held.

        Raises:
            StoreError: The store has failed.
        """
        host, held = self._host, self._table.held
        now, changes = host.runtime.now(), host.directory.changes
        if changes != self._changes and now > self._searched + SEARCH_PAUSE:
            self._changes, self._searched = changes, now
            self._table.clock_watch.search_again()
        if held:
            read = partial(sql.of_ids, self._kind, [*islice(held, BATCH)])
            found = await host.store.database().read_in_background(read)
            for id_, stored in found.items():
                del held[id_]
                if stored and stored.failures >= HELD_REMINDER_TRY:  # also in its try
                    held[id_] = None
