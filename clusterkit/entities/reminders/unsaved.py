"""`Unsaved`: the reminders that entities have set, and that no save has followed yet.

In a partition, such a reminder may be due before the save. The entity on the other side
then has the store's version, sees nothing to do, and removes it. So the save sets it again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from clusterkit.entities.reminders.schedule import SECOND

if TYPE_CHECKING:
    from clusterkit.entities.reminders.schedule import Schedule
    from clusterkit.entities.stored_value import StoredValue

LONGEST: Final = 60.0
"""Seconds from `remind` to `save` that are covered. Many reminders never get a save."""

_MARGIN: Final = 0.5
"""Seconds that the store's answer to `remind` may have taken."""


class _Entry(NamedTuple):
    kept: Schedule
    due_at: float


class Unsaved:
    """Remembers such reminders for each run of an entity, which its `StoredValue` names."""

    def __init__(self) -> None:
        # With the time of the last addition, the oldest first.
        self._runs: dict[StoredValue, tuple[float, dict[str, _Entry]]] = {}

    def __repr__(self) -> str:
        return f"<Unsaved of {len(self._runs)} entities>"

    def add(self, run: StoredValue, name: str, kept: Schedule, now: int) -> None:
        """Note a reminder that was set at the store's time `now`."""
        self.discard(run, name)
        wait, time = (kept.due - now) / SECOND, trio.current_time()
        if wait > LONGEST or kept.repeats:  # one that repeats comes again by itself
            return
        _, entries = self._runs.pop(run, (time, {}))
        entries[name] = _Entry(kept, time + wait - _MARGIN)
        self._runs[run] = time, entries
        while self._runs[oldest := next(iter(self._runs))][0] < time - LONGEST:
            del self._runs[oldest]

    def discard(self, run: StoredValue | None, name: str) -> None:
        """Forget a reminder that this run has handled or cancelled."""
        if run is not None and run in self._runs:
            self._runs[run][1].pop(name, None)

    def take_due(self, run: StoredValue | None) -> dict[str, Schedule]:
        """Forget the reminders of a run that has saved; return those that were due."""
        if run is None or run not in self._runs:
            return {}
        time, entries = trio.current_time(), self._runs.pop(run)[1]
        return {name: e.kept for name, e in entries.items() if e.due_at <= time}
