"""`JobProgress`: what the store keeps of a job, and how that changes, without I/O.

It is saved as a map of its fields. Times are microseconds of the store's clock.
"""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from clusterkit.locks.schedule import Calendar, Interval, Schedule

FIRST_RETRY: Final = 10
LONGEST_RETRY: Final = 600
"""Seconds after a task has raised; they double from the first to the longest."""


@frozen
class JobProgress:
    """The latest run of a job.

    Attributes:
        due: When it was due; before the first run, when the job was first started.
        is_open: Whether it has neither succeeded nor been given up.
        attempt: Number of its attempts that have begun.
        token: The fencing token of the last attempt.
        retry: The earliest time for the next attempt.
        missed: Due times without success since the last success, an open one aside.
        ended: Number of all runs that have succeeded or were given up.
        error: Why the last of those was given up; "" if it succeeded.
    """

    due: int
    is_open: bool = False
    attempt: int = 0
    token: int = 0
    retry: int = 0
    missed: int = 0
    ended: int = 0
    error: str = ""

    def fits(self, schedule: Interval | Calendar) -> bool:
        """Return whether this schedule can have led to the latest run."""
        return not self.attempt or schedule.next_after(self.due - 1) == self.due

    def next_time(self, schedule: Schedule, since: int) -> float:
        """Return from when on there is something to do; infinity for never.

        Due times up to `since` do not count.
        """
        following = schedule.next_after(max(self.due, since)) if schedule else inf
        return min(following, self.retry) if self.is_open else following

    def begun(
        self, schedule: Schedule, since: int, now: int, token: int
    ) -> JobProgress:
        """Return the progress with a new attempt at the latest due time."""
        due, count = (
            schedule.catch_up(max(self.due, since), now) if schedule else (0, 0)
        )
        return replace(
            self,
            due=due if count else self.due,
            is_open=True,
            attempt=1 if count else self.attempt + 1,
            token=token,
            retry=0,
            missed=self.missed + self.is_open + count - 1,
        )

    def succeeded(self) -> JobProgress:
        """Return the progress after the task has returned."""
        return replace(self, is_open=False, missed=0, ended=self.ended + 1, error="")

    def postponed(self, now: int, handovers: int) -> JobProgress:
        """Return the progress after the task has raised, if attempts are left."""
        pause = min(
            FIRST_RETRY << min(max(0, self.attempt - handovers - 1), 16), LONGEST_RETRY
        )
        return replace(self, retry=now + pause * 1_000_000)

    def given_up(self, error: str) -> JobProgress:
        """Return the progress after the last attempt has failed."""
        missed, ended = self.missed + 1, self.ended + 1
        return replace(self, is_open=False, missed=missed, ended=ended, error=error)
