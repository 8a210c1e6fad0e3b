"""Marks, by which a one-off reminder that `init` sets fires once, and not at each start.

When `init` sets a reminder with `at` alone, it also stores a *mark* for that name. The mark
gets the reminder's due time when the reminder fires, and `init` never sets that time again.
The mark is stored before it has a time, because the `init` that precedes the delivery may see
the reminder and not set it again.

A mark is read and changed as a `Schedule` of which only `due` counts, under a name that no
reminder can have. Its row is never claimed or listed, and goes with its entity.
"""

from __future__ import annotations

from typing import Final

from clusterkit.entities.reminders.schedule import NEVER, Schedule, Timing
from clusterkit.store.setup.schema import SEPARATOR

MARK: Final = SEPARATOR
"""The name of a mark is the name of its reminder plus this suffix."""

_NOT_FIRED: Final = Schedule(NEVER, 0, 0, 0, NEVER)


def needs_mark(timing: Timing) -> bool:
    """Return whether `init` could set the same due time again after it has been handled."""
    return timing.at is not None and not (timing.every or timing.cron)


def marked(timing: Timing, mark: Schedule | None, _now: int) -> Schedule:
    """Return the mark when `init` sets its reminder. Any other time is forgotten."""
    return mark if mark is not None and mark.due == timing.at else _NOT_FIRED


def fired(delivered: Schedule) -> Schedule:
    """Return the mark after a delivery."""
    return _NOT_FIRED._replace(due=delivered.due)
