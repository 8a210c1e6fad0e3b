"""`ClockWatch`: corrects reminders that were set while the store's clock was ahead.

Such reminders are due far too late. Finding them reads all reminders of a kind, a page
at a time. So a host searches only after its start, and after it has seen the time jump.
The alarms of parked tasks are reminders, too; an index tells whether they need a search.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.clock import SECOND
from clusterkit.entities.reminders import sql
from clusterkit.entities.reminders.repairs import row_kinds
from clusterkit.entities.reminders.schedule import corrected
from clusterkit.errors import StoreError
from clusterkit.store.clock_guard import TOLERANCE, horizon
from clusterkit.store.state.batch import BATCH
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from clusterkit.entities.reminders.rows import Id
    from clusterkit.entities.reminders.schedule import Schedule
    from clusterkit.store.database import Database

logger = logging.getLogger("clusterkit.entities")

GAP: Final = 60 * SECOND
"""After this long without a reading, the clock may have jumped ahead and back unnoticed."""

PAUSE: Final = 5.0
"""Seconds before the first search, and between two searches."""


class ClockWatch:
    """Watches the store's clock for the reminders of one kind.

    Args:
        change_all: Applies changes in one transaction.
    """

    def __init__(
        self,
        database: Database,
        kind: str,
        change_all: Callable[
            [list[sql.ChangeRequest]], Awaitable[list[sql.ChangeResult]]
        ],
    ) -> None:
        self._database = database
        self._kind = kind
        self._change_all = change_all
        self._seen = 0
        self._has_jumped = False

    def __repr__(self) -> str:
        return f"<ClockWatch {self._kind} has_jumped={self._has_jumped}>"

    def see(self, now: int, written: Iterable[Schedule] = ()) -> None:
        """Note the store's time, and schedules that the store has at that time."""
        before, self._seen = self._seen, horizon(self._database, now)
        # A hook that began while the clock was ahead may write after the search.
        latest = max([before - TOLERANCE, *(-stored.stamp for stored in written)])
        if latest > self._seen or self._seen > before + GAP:
            self._has_jumped = True

    def search_again(self) -> None:
        """Search soon, as after a jump. That also finds the held reminders."""
        self._has_jumped = True

    async def run(self) -> None:
        """Correct the reminders after each jump, until cancelled."""
        while True:
            await trio.sleep(PAUSE)
            if self._has_jumped:
                self._has_jumped = False
                try:
                    for kind in row_kinds(self._kind):
                        await self._correct(kind)
                except StoreError as error:
                    self._has_jumped = True
                    fields = {"kind": self._kind, "error": error}
                    log(logger, logging.INFO, "reminders_not_corrected", **fields)

    async def _correct(self, kind: str) -> None:
        after: Id | None = "", ""
        read = self._database.read_in_background
        while after is not None:
            [(now,)] = await read(lambda t: t.execute("select {wall}"))
            latest = horizon(self._database, now)
            ids, after = await read(partial(sql.ahead, kind, after, latest, BATCH))
            if not ids:
                continue
            change = partial(corrected, latest)
            done = await self._change_all([sql.ChangeRequest(i, change) for i in ids])
            pairs = zip(ids, (result.stored for result in done), strict=True)
            if not (ids := [i for i, kept in pairs if not (kept and kept.is_held)]):
                continue
            log(
                logger,
                logging.WARNING,
                "reminder_clock_went_back",
                kind=self._kind,
                n=len(set(ids)),
                entity=f"{self._kind}/{ids[0][0]}",
                reminder=ids[0][1],
                reason="the store's clock was ahead, so they count from now again",
            )
