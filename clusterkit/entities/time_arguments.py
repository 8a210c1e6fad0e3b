"""Checks the times that a task gives to `sleep`, `until` and `RetryAfter`."""

from __future__ import annotations

from datetime import datetime
from math import inf
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.clock import SECOND
from clusterkit.entities.reminders.arguments import checked_moment
from clusterkit.errors import ConfigError, RetryAfter
from clusterkit.names import to_seconds
from clusterkit.store.tasks.step_rows import NEVER

if TYPE_CHECKING:
    from collections.abc import Iterable


class WaitExpiry(NamedTuple):
    """When a wait ends: after some microseconds, or, if it `is_absolute`, at that time."""

    microseconds: int
    is_absolute: bool = False

    def deadline(self, began: int) -> int:
        """Return the end of a wait that began at this time; 0 if it has none."""
        end = self.microseconds + (0 if self.is_absolute else began)
        return max(end, 1) if end < NEVER else 0


NO_EXPIRY: Final = WaitExpiry(NEVER)

SHORTEST_PAUSE: Final = SECOND // 10
"""The shortest pause after a `RetryAfter`, so that a time in the past causes no busy loop."""


def checked_expiry(when: object, what: str) -> WaitExpiry:
    """Return a duration or a datetime as a `WaitExpiry`. A negative duration counts as 0."""
    if isinstance(when, datetime):
        return WaitExpiry(checked_moment(when, what), is_absolute=True)
    seconds: Any = to_seconds(when)
    is_number = isinstance(seconds, int | float) and type(seconds) is not bool
    # NaN fails this comparison.
    if not is_number or not -inf <= seconds <= inf:
        raise ConfigError(
            f"{what} must be seconds or a timedelta, or a datetime with a time zone, "
            f"not {when!r:.100}"
        )
    return WaitExpiry(round(min(max(seconds, 0) * 1_000_000, NEVER)))


def requested_retry(errors: Iterable[BaseException], now: int) -> int:
    """Return the latest time that a `RetryAfter` names; 0 without one."""
    times = [
        checked_expiry(error.when, "RetryAfter.when").deadline(now)
        for error in errors
        if isinstance(error, RetryAfter)
    ]
    if not all(times):
        raise ConfigError(
            "RetryAfter.when must be finite; raise Rejected to end the tries"
        )
    return max(now + SHORTEST_PAUSE, *times) if times else 0
