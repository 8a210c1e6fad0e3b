"""What an operator sees of a job, and how a job is run now or reset.

A change is saved under the job's lock, as an attempt is. It only gives `JobProgress` values
that a runner could have saved.
"""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.errors import ConfigError, DecodeError, LockTimeout
from clusterkit.locks.jobs.progress import JobProgress
from clusterkit.locks.jobs.rows import ONCE, SCHEDULE, JobRow, LastSchedule, decode_row
from clusterkit.locks.listing import job_page
from clusterkit.locks.lock import Lock
from clusterkit.locks.schedule import as_text, described
from clusterkit.locks.terms import job_lock_options

if TYPE_CHECKING:
    from clusterkit.locks.claim_registry import Locks
    from clusterkit.locks.listing import StoredJob
    from clusterkit.store.store import Store

_TTL: Final = 10.0
"""Seconds for which the job waits if this node dies during a change."""

_PATIENCE: Final = 1.0
"""Seconds to wait for the lock. After a run, each node holds it briefly to read the job."""


class _Job(NamedTuple):
    kind: str
    progress: JobProgress
    schedule: LastSchedule | None

    def next_time(self) -> float:
        """Return when it has work; infinity for never, or if its zone is unknown here."""
        if self.schedule is None:
            return self.progress.next_time(None, 0)
        schedule = described(self.schedule.schedule)
        return self.progress.next_time(schedule, self.schedule.since)


async def list_jobs(
    store: Store, prefix: str, last: str, limit: int
) -> list[dict[str, Any]]:
    """Return a page of jobs as `cluster-cli jobs` has them; see `job_page`."""
    found, now = await _page(store, prefix, last, limit)
    return [_shown(store, stored, now) for stored in found]


async def show_job(store: Store, name: str) -> dict[str, Any]:
    """Return one job; raise `ConfigError` if the store lacks it."""
    return _shown(store, *await _one(store, name))


async def change_job(store: Store, locks: Locks, action: str, name: str) -> None:
    """Make a job due now for the action "run", or reset it.

    Raises:
        ConfigError: The job is unknown or running, or it cannot run again.
        DecodeError: A later release has written its progress.
        StoreError: The store has failed.
    """
    options = job_lock_options(name, _TTL, _PATIENCE)
    kind = _decoded(store, (await _one(store, name))[0]).kind
    row = JobRow(store, kind, options, JobProgress)
    try:
        async with Lock(locks, options):
            await row.load()  # first, so that any later write makes the save stale
            stored, now = await _one(store, name)
            job = _decoded(store, stored)
            await row.save(
                _due(job, name, now) if action == "run" else _reset(job, now)
            )
    except LockTimeout:
        holder = (await _one(store, name))[0].holder
        raise ConfigError(
            f"{options} is running{f' on {holder}' if holder else ''}, and nothing was "
            "changed; try again when that run has ended"
        ) from None


def _due(job: _Job, name: str, now: int) -> JobProgress:
    progress = job.progress
    if progress.is_open:
        return replace(progress, retry=0)
    if job.kind == ONCE:
        raise ConfigError(
            f"job {name!r:.100} runs one time, and is over; after `jobs reset` it runs "
            "again when a node calls `once`"
        )
    if job.next_time() <= now:  # that run counts the times that were missed
        return progress
    # A time of its own, because tasks use `run.due` as their idempotency key.
    due = max(now, progress.due + 1)
    return replace(progress, due=due, is_open=True, attempt=0, retry=0)


def _reset(job: _Job, now: int) -> JobProgress:
    # `ended` stays, because `Job.wait` returns when it grows.
    due = max(now, job.progress.due)
    return JobProgress(due, is_open=job.kind == ONCE, ended=job.progress.ended)


async def _page(
    store: Store, prefix: str, last: str, limit: int
) -> tuple[list[StoredJob], int]:
    return await store.database().read_in_background(
        lambda transaction: job_page(prefix, last, limit, transaction)
    )


async def _one(store: Store, name: str) -> tuple[StoredJob, int]:
    found, now = await _page(store, name, "", 1)
    if not found or found[0].name != name:
        raise ConfigError(f"the store has no job {name!r:.100}; `jobs` lists them")
    return found[0], now


def _decoded(store: Store, stored: StoredJob) -> _Job:
    rows = {
        kind: decode_row(store, kind, stored.name, data, JobProgress)
        for kind, data in stored.progress.items()
    }
    kind = max(rows, key=lambda kind: rows[kind].due)
    if kind == ONCE or stored.schedule is None:
        return _Job(kind, rows[kind], None)
    schedule = decode_row(store, SCHEDULE, stored.name, stored.schedule, LastSchedule)
    return _Job(kind, rows[kind], schedule)


def _shown(store: Store, stored: StoredJob, now: int) -> dict[str, Any]:
    try:
        job = _decoded(store, stored)
        state = _state(job, now, is_held=stored.holder is not None)
    except DecodeError as error:
        job, state = _Job(ONCE, JobProgress(0, error=str(error)), None), "unreadable"
    progress, following = job.progress, job.next_time()
    return {
        "name": stored.name,
        "state": state,
        "every": job.schedule and job.schedule.schedule,
        "due": as_text(progress.due) if progress.attempt or progress.is_open else None,
        "next": as_text(int(following)) if now < following < inf else None,
        "attempt": progress.attempt,
        "missed": progress.missed,
        "error": progress.error or None,
        "holder": stored.holder if state == "running" else None,
    }


def _state(job: _Job, now: int, *, is_held: bool) -> str:
    progress = job.progress
    if job.next_time() <= now:
        return "running" if is_held and progress.is_open and progress.attempt else "due"
    if progress.is_open:
        return "retrying"
    if job.kind == ONCE:
        return "given_up" if progress.error else "done"
    return "waiting"
