"""`JobRunner`: runs one job on one node, whenever no other node has done so.

Each node sleeps until the job is due, takes the job's lock, and reads the progress
again. An attempt is saved before it begins. That save changes the row's version, so a
runner that has been replaced can no longer save its outcome.
"""

from __future__ import annotations

import logging
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC
from functools import partial
from inspect import isasyncgen, isawaitable, isgenerator
from math import inf
from traceback import format_exception_only
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.grant import JobRun, job_futures
from clusterkit.cluster.services.actor_methods import is_held_up_by_caller
from clusterkit.errors import ClusterError, JobFailed, LockLost, Stale, StoreError
from clusterkit.frozen import frozen
from clusterkit.locks.jobs.actor_job import ActorJob
from clusterkit.locks.jobs.progress import JobProgress
from clusterkit.locks.jobs.rows import HANDOVERS, ONCE, REPEATED, Handovers, JobRow
from clusterkit.locks.jobs.time_limit import RunWatchdog
from clusterkit.locks.jobs.timetable import JobTimetable
from clusterkit.locks.lease import lease_of
from clusterkit.locks.lock import Lock
from clusterkit.locks.schedule import as_datetime
from clusterkit.runtime.crash_barrier import split_crash
from clusterkit.structured_logging import LogThrottle, log
from clusterkit.text.passwords import safe_head

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from concurrent.futures import Future

    from clusterkit.locks.claim_registry import Locks
    from clusterkit.locks.lease import Lease
    from clusterkit.locks.schedule import Schedule
    from clusterkit.locks.terms import LockOptions
    from clusterkit.store.clock_guard import ClockGuard
    from clusterkit.store.engine import Transaction
    from clusterkit.store.store import Store

logger = logging.getLogger("clusterkit.locks")

LONGEST_SLEEP: Final = 60.0
"""Most seconds between two readings of the store's clock, which may be set."""

AFTER_ERROR: Final = 1.0
"""Seconds before the store is asked again after an error, or by an offline node."""

HEAD_START: Final = 1.0
"""Seconds for which the marked method of an ended instance leaves a scheduled run to other
nodes, since its entity may live there now. It is at most half the time to the next run."""

WORK_POLL: Final = 0.05
"""Seconds between two looks at work that goes on after its run was cancelled, or has ended."""

_NOW: Final = "select {wall}"


@frozen
class JobOptions:
    """The checked arguments of `ClusterNode.once`, and `Config.stuck_after`."""

    lock: LockOptions
    schedule: Schedule
    attempts: int
    time_limit: float | None
    stuck_after: float


class JobRunner:
    """Runs a job on this node whenever it is due and no other node has done it.

    Attributes:
        lock: The job's lock.
        stopped: Why this node begins no more runs; "" while it does.
        over: Set when `run` has ended.
        task: The trio task of `run`.
        is_working: Whether the job's function runs, or a thread that it has started.
    """

    def __init__(
        self,
        store: Store,
        locks: Locks,
        clock: ClockGuard,
        work: Callable[[JobRun], object],
        options: JobOptions,
        is_online: Callable[[], bool],
    ) -> None:
        self.lock = lock = options.lock
        self.stopped = ""
        self.over = trio.Event()
        self.task: trio.lowlevel.Task | None = None
        self.is_working = False
        self._store = store
        self._database = store.database()
        self._clock = clock
        self._mutex = Lock(locks, lock)
        self._work = work
        self._in_actor = work if isinstance(work, ActorJob) else None
        self._options = options
        self._is_online = is_online
        self._schedule = schedule = options.schedule
        self._timetable = JobTimetable(store, lock, schedule)
        self._row = JobRow(store, REPEATED if schedule else ONCE, lock, JobProgress)
        self._created = trio.current_time()
        self._scope = trio.CancelScope()
        self._lease: Lease | None = None
        self._watchdog: RunWatchdog | None = None
        self._to_hand_over: Handovers | None = None
        self._handover: trio.Event | None = None
        self._unused_token: int | None = None
        self._seen: JobProgress | None = None
        self._outcomes = 0
        self._changed = trio.lowlevel.ParkingLot()
        self._throttle = LogThrottle(trio.current_time)
        self._sleep = trio.CancelScope()
        self._sleeps_until: float | None = None  # on the store's clock
        self._database.add_clock_user(self)

    def __repr__(self) -> str:
        return f"<JobRunner of {self.lock} {self._seen}>"

    @property
    def is_stuck(self) -> bool:
        """Whether a run on this node waits for too long."""
        return self._watchdog is not None and self._watchdog.is_stuck

    def waits_for_caller(self) -> bool:
        """Return whether a run cannot end before the calling code does."""
        if self._in_actor and self.is_working and not self._in_actor.has_ended:
            return is_held_up_by_caller(self._in_actor.actor)
        return self.task is trio.lowlevel.current_task()

    def _obstacle(self) -> str:
        """Return why this node leaves the runs to others for now; "" if it does not."""
        if not self._is_online():
            return "this node is offline"
        return self._in_actor.obstacle() if self._in_actor else ""

    async def run(self) -> None:
        """Take part in the job until it is over or stopped."""
        self.task = trio.lowlevel.current_task()
        try:
            with self._scope:
                while not self.stopped:
                    await self._iterate_or_log()
        finally:
            self.stopped = self.stopped or "this node has ended"
            self.over.set()
            self._changed.unpark_all()

    def stop(self, reason: str) -> None:
        """Begin no more runs; one that has begun goes on."""
        self.stopped = self.stopped or reason
        if self._lease is None:
            self._scope.cancel()
        elif (
            self._to_hand_over
            and self._handover is None
            and not self._database.is_closed
        ):
            # Now, because the process may end before the task does.
            self._handover = trio.Event()
            self._database.spawn_awaited(
                self._hand_over, self._to_hand_over, self._handover
            )

    def cancel(self, reason: str) -> None:
        """Begin no more runs, and cancel one that has begun."""
        self._store.database()  # raises in another thread than the node's
        self.stop(reason)
        self._scope.cancel()
        if self._lease is not None:
            self._lease.end(reason)  # for a task in a thread, which can only check

    async def wait(self) -> None:
        """Wait for the next outcome; see `Job.wait`."""
        before = 0 if self._schedule is None else self._outcomes
        await trio.lowlevel.checkpoint()
        while self._seen is None or self._outcomes == before:
            if self.over.is_set():
                raise JobFailed(f"{self.lock} no longer runs here: {self.stopped}")
            with self._in_actor.awaited() if self._in_actor else nullcontext():
                await self._changed.park()
        if self._seen.error:
            raise JobFailed(f"{self.lock} was given up: {self._seen.error}")

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until this node begins a run; see `ClockUser`."""
        if self.over.is_set() or (not self._lease and self._obstacle()):
            return inf
        if self._sleeps_until is None:
            return 0.0
        return (self._sleeps_until - int(transaction.execute(_NOW)[0][0])) / 1e6

    def clock_skipped(self, seconds: float) -> None:
        """Read the store's clock again; see `ClockUser`."""
        self.wake()

    def wake(self) -> None:
        """Read the job's progress again, now or after the current iteration."""
        self._sleep.cancel()

    async def _iterate_or_log(self) -> None:
        try:
            await self._iterate()
        except Stale:  # another node was first, and the next iteration reads its save
            return
        except ClusterError as error:
            self._log_delay(error.code, error)
            if not self.stopped:
                await trio.sleep(AFTER_ERROR)

    async def _iterate(self) -> None:
        self._sleep = trio.CancelScope()  # before the read, or a wake-up could be lost
        progress, now = await self._read()
        await self._timetable.publish(progress, self._began(now), now)
        seconds = self._seconds_until_due(progress, now)
        if seconds == inf:
            self.stop("it is over")
        elif seconds > 0:
            self._sleeps_until = now + seconds * 1e6
            with self._sleep:
                await trio.sleep(min(seconds, LONGEST_SLEEP))
            self._sleeps_until = None
        elif not (obstacle := self._obstacle()):
            await self._attempt_under_lock()
        else:
            late = min(-seconds, trio.current_time() - self._created)
            if late > LONGEST_SLEEP and not (progress.is_open and progress.attempt):
                self._log_delay("offline", f"{obstacle}; no other has begun")
                if self._in_actor and self._in_actor.is_void:
                    self.stop(obstacle)
            await trio.sleep(AFTER_ERROR)

    def _seconds_until_due(self, progress: JobProgress, now: int) -> float:
        schedule = self._schedule
        moment = progress.next_time(schedule, self._timetable.since)
        if schedule and moment and self._in_actor and self._in_actor.has_ended:
            gap = schedule.next_after(int(moment)) - moment
            moment += min(HEAD_START * 1e6, gap / 2)
        return (moment - now) / 1e6

    async def _attempt_under_lock(self) -> None:
        async with self._mutex as grant:
            progress, now = await self._read()
            if self._seconds_until_due(progress, now) > 0:
                return
            handovers = await self._handovers(progress)
            if not (self._obstacle() or self.stopped):
                self._lease = lease_of(grant)
                try:
                    await self._attempt(progress, handovers, now, self._lease)
                finally:
                    self._lease = self._to_hand_over = None
                    if self._handover is not None:  # the next holder has to find it
                        with trio.CancelScope(shield=True):
                            await self._handover.wait()

    async def _attempt(
        self, before: JobProgress, handovers: int, now: int, lease: Lease
    ) -> None:
        if before.is_open and before.token == self._unused_token:
            # This node saved that attempt, but did not learn it in time to begin.
            before = replace(before, attempt=before.attempt - 1)
        progress = before.begun(self._schedule, self._timetable.since, now, lease.token)
        handovers = handovers if progress.due == before.due else 0
        left = self._options.attempts + handovers - progress.attempt
        if left < 0:
            reason = f"attempt {before.attempt} was interrupted"
            await self._save(self._give_up(before, reason))
            return
        if self._options.attempts > 1:  # one attempt means at most once
            self._to_hand_over = Handovers(progress.due, handovers + 1)
        self._unused_token, began = lease.token, trio.current_time()
        await self._save(progress)
        lease.check()
        self._unused_token = None
        error = await self._call(progress, lease)
        if not error:
            progress = progress.succeeded()
        elif self._handover is not None:
            return  # the shutdown may have caused the error
        elif left:
            progress = progress.postponed(now + _microseconds_since(began), handovers)
        else:
            progress = self._give_up(progress, error)
        self._to_hand_over = None
        await self._save_with_retries(partial(self._save, progress))

    async def _handovers(self, progress: JobProgress) -> int:
        """Return how many attempts of an open run do not count."""
        if not (progress.is_open and progress.attempt and self._options.attempts > 1):
            return 0
        saved = await JobRow(self._store, HANDOVERS, self.lock, Handovers).load()
        return saved.count if saved and saved.due == progress.due else 0

    async def _hand_over(self, handovers: Handovers, done: trio.Event) -> None:
        row = JobRow(self._store, HANDOVERS, self.lock, Handovers)

        async def save() -> None:
            await row.load()
            await row.save(handovers)

        try:
            await self._save_with_retries(save)
        except ClusterError as error:  # then the attempt counts, as after a crash
            self._log_delay(error.code, error)
        finally:
            done.set()

    async def _call(self, progress: JobProgress, lease: Lease) -> str:
        """Run the task; return its error as text, or "" if it has none."""
        due = as_datetime(progress.due, self._schedule.zone if self._schedule else UTC)
        name, attempt, missed = (self.lock.name, progress.attempt, progress.missed)
        fields = {"job": name, "due": due.isoformat(), "attempt": attempt}
        if missed and attempt == 1:
            log(logger, logging.WARNING, "job_missed", job=name, runs=missed)
        log(logger, logging.INFO, "job_started", **fields)
        options = self._options
        self._watchdog = RunWatchdog(self.lock, options.time_limit, options.stuck_after)
        try:
            with self._watchdog.over(self._database):
                run = JobRun(lease, due, missed, attempt, self._watchdog)
                result = await self._work_with_threads(run)
                if isgenerator(result) or isasyncgen(result):  # behind a decorator
                    raise TypeError("the task is a generator, so it has not run")  # noqa: TRY301
        except BaseException as error:  # the task's error must not end the node
            crash, further = split_crash(error)
            if crash is None:
                raise
            if isinstance(error, LockLost):
                lease.check()
            log(logger, logging.ERROR, "job_failed", error, **fields)
            if further is not None:
                raise further from None
            text = safe_head("".join(format_exception_only(error)).strip(), 999)
            return text.encode(errors="replace").decode()
        return ""

    async def _work_with_threads(self, run: JobRun) -> object:
        """Run the task, and then wait for what it has left in an executor."""
        futures: set[Future[Any]] = set()
        token, self.is_working = job_futures.set(futures), True
        try:
            result = self._work(run)
            return await result if isawaitable(result) else result
        finally:
            job_futures.reset(token)
            with trio.CancelScope(shield=True):
                for future in futures.copy():  # the loop's thread changes the set
                    while not (future.done() or self._database.is_closed):  # noqa: ASYNC110
                        await trio.sleep(WORK_POLL)
            self.is_working = False

    def _give_up(self, progress: JobProgress, error: str) -> JobProgress:
        log(logger, logging.ERROR, "job_given_up", job=self.lock.name, error=error)
        return progress.given_up(error)

    async def _save_with_retries(self, save: Callable[[], Awaitable[None]]) -> None:
        """Save until it works, even without the lease: else the work is done again."""
        with trio.CancelScope(shield=True):
            while not self._database.is_closed:
                try:
                    await save()
                except Stale:
                    raise
                except StoreError as error:
                    self._log_delay(error.code, error)
                else:
                    return
                if not self._database.is_closed:
                    await trio.sleep(AFTER_ERROR)

    async def _read(self) -> tuple[JobProgress, int]:
        """Return the progress and the store's time; save the first progress of a job."""
        progress = await self._row.load()
        now = await self._clock.read_steady(trusts_start=True)
        is_single = self._schedule is None
        is_first = self._seen is None
        began = self._began(now) if is_first else now
        # A migration that was given up gets new attempts, since its code may be new.
        if progress is None or (is_single and progress.error and is_first):
            progress = JobProgress(began, is_open=is_single)
            await self._save(progress)
        elif is_first and began < progress.due <= now and not progress.is_open:
            self._seen = JobProgress(began)  # so that `wait` counts a run of that time
        self._note(progress)
        return self._timetable.corrected(progress, now), now

    def _began(self, now: int) -> int:
        """Return when the job was started here; the store may have been away since."""
        return now - _microseconds_since(self._created)

    async def _save(self, progress: JobProgress) -> None:
        await self._row.save(progress)
        self._note(progress)

    def _note(self, progress: JobProgress) -> None:
        before, self._seen = self._seen or progress, progress
        is_over = self._schedule is None and not progress.is_open
        if is_over:
            self.stopped = "it is over"
        if is_over or progress.ended > before.ended:
            self._outcomes += 1
            self._changed.unpark_all()

    def _log_delay(self, cause: str, error: object) -> None:
        if (more := self._throttle.due(cause)) is not None:
            name = self.lock.name
            log(logger, logging.WARNING, "job_delayed", job=name, error=error, **more)


def _microseconds_since(moment: float) -> int:
    return round((trio.current_time() - moment) * 1e6)
