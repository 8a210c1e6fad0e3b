"""`JobTimetable`: which due times of a job's schedule count on this node.

Due times before a change of the schedule do not count. During a deploy the nodes have
different schedules, and each node follows only its own.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from clusterkit.locks.jobs.progress import LONGEST_RETRY, JobProgress
from clusterkit.locks.jobs.rows import SCHEDULE, JobRow, LastSchedule
from clusterkit.locks.schedule import describe
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.locks.schedule import Schedule
    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.store import Store

logger = logging.getLogger("clusterkit.locks")

SMALL_JUMP: Final = 60_000_000
"""Microseconds by which the store's clock may go back while a job only waits for it."""


class JobTimetable:
    """The due times of one job on one node.

    Attributes:
        schedule: The job's schedule.
        since: The time up to which no due times count.
    """

    def __init__(self, store: Store, options: LockOptions, schedule: Schedule) -> None:
        self.schedule = schedule
        self.since = 0
        self._name = options.name
        self._row = JobRow(store, SCHEDULE, options, LastSchedule)
        self._is_known = False
        self._went_back_to: int | None = None

    def __repr__(self) -> str:
        return f"<JobTimetable {self.schedule} since={self.since}>"

    async def publish(self, progress: JobProgress, began: int, now: int) -> None:
        """Learn whether the schedule is new, and leave it in the store as the last one.

        The runner does this at each read, so after a deploy the row has the schedule
        that has stayed. `began` is when the job was started on this node, and `now` is
        the store's time.
        """
        if self.schedule is None:
            return
        text, last = describe(self.schedule), await self._row.load()
        if not self._is_known:
            self._is_known = True
            if last is not None and last.schedule == text:
                self.since = last.since
            elif last is not None or not progress.fits(self.schedule):
                self.since = began
                log(logger, logging.INFO, "job_rescheduled", job=self._name, every=text)
        if self.since - now > SMALL_JUMP and self._went_back_to is None:
            self._log_jump(self.since - now)
        self.since = min(self.since, now)
        if last is None or last.schedule != text or last.since > now:
            await self._row.save(LastSchedule(text, self.since))

    def corrected(self, progress: JobProgress, now: int) -> JobProgress:
        """Return the progress without the times of a clock that was ahead.

        Only the next attempt saves that. So if the clock is wrong now, and is right again
        before a due time, no run is repeated.
        """
        schedule = self.schedule
        last_failure = progress.retry - LONGEST_RETRY * 1_000_000
        ahead = max(last_failure, progress.due if schedule else 0) - now
        if ahead <= SMALL_JUMP:
            self._went_back_to = None
            return progress
        if self._went_back_to is None or self._went_back_to > now:
            self._went_back_to = now
            self._log_jump(ahead)
        if schedule and (
            not progress.attempt
            or schedule.next_after(self._went_back_to) < progress.due
        ):
            return JobProgress(self._went_back_to, ended=progress.ended)
        # The last run was for the next due time, so it was only early.
        return replace(progress, retry=0) if last_failure > now else progress

    def _log_jump(self, ahead: int) -> None:
        fields = {"job": self._name, "seconds": ahead // 1_000_000}
        log(logger, logging.WARNING, "job_clock_went_back", **fields)
