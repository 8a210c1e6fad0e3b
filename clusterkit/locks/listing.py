"""Pages of the locks that are in use and of the jobs, for operators.

Each statement reads one range of a primary key, so a page costs the same in any store.
"""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.locks.jobs.rows import ONCE, REPEATED, SCHEDULE
from clusterkit.locks.status import LockStatus, status_of
from clusterkit.store.search.scan import after

if TYPE_CHECKING:
    from clusterkit.store.engine import Transaction

_TYPES: Final = ("job", "lock", "semaphore")

_LOCK_NAMES: Final = """
select distinct name from ck_claim where name >= :start and name < :end and not {dead}
order by name limit :limit"""
_QUEUES: Final = """
select name, total, (select size from ck_lock where ck_lock.name = queue.name),
  ticket, owner, weight, expires - {now}
from (
  select *, row_number() over (partition by name order by ticket) as place,
    count(*) over (partition by name) as total
  from ck_claim where name between :first and :last and not {dead}) queue
where place <= :most order by name, ticket"""
_JOB_ROWS: Final = """
select key, value from ck_state where kind = :kind and key >= :start
and value is not null order by key limit :limit"""
_SCHEDULES: Final = """
select key, value from ck_state where kind = :kind and key between :first and :last
and value is not null"""


class Queue(NamedTuple):
    """A lock, a semaphore or the lock of a job.

    Attributes:
        type: "lock", "semaphore" or "job".
        name: Its name.
        status: Its first holders and waiters.
        more: The number of the others.
    """

    type: str
    name: str
    status: LockStatus
    more: int


class StoredJob(NamedTuple):
    """The rows of one job, still encoded.

    Attributes:
        name: Its name.
        progress: Its `JobProgress` by kind. It has both kinds if its code has gained or lost
            `every`.
        schedule: Its `LastSchedule`.
        holder: The node that holds its lock.
    """

    name: str
    progress: dict[str, bytes]
    schedule: bytes | None
    holder: str | None


def lock_page(
    prefix: str, last: str, limit: int, most: int, transaction: Transaction
) -> list[Queue]:
    """Return up to `limit` locks whose key follows `last`, each with `most` claims."""
    found: list[Queue] = []
    for kind in _TYPES:
        wanted = f"{kind}/{prefix}"
        start, end = max(wanted, after(last)), f"{kind}0"  # 0 follows the slash
        rows = transaction.execute_by_index(
            _LOCK_NAMES, start=start, end=end, limit=limit
        )
        if keys := [key for (key,) in rows if key.startswith(wanted)]:
            found += _queues(keys[0], keys[-1], most, transaction)
    return found[:limit]


def job_page(
    prefix: str, last: str, limit: int, transaction: Transaction
) -> tuple[list[StoredJob], int]:
    """Return up to `limit` jobs after the name `last`, and the store's time."""
    execute, start = transaction.execute_by_index, max(prefix, after(last))
    progress: dict[str, dict[str, bytes]] = {}
    for kind in (ONCE, REPEATED):
        for name, data in execute(_JOB_ROWS, kind=kind, start=start, limit=limit):
            if name.startswith(prefix):
                progress.setdefault(name, {})[kind] = data
    names, jobs = sorted(progress)[:limit], []
    if names:
        rows = execute(_SCHEDULES, kind=SCHEDULE, first=names[0], last=names[-1])
        schedules = {row[0]: row[1] for row in rows}
        queues = _queues(f"job/{names[0]}", f"job/{names[-1]}", 1, transaction)
        holders = {q.name: holder.node for q in queues for holder in q.status.holders}
        jobs = [
            StoredJob(name, progress[name], schedules.get(name), holders.get(name))
            for name in names
        ]
    return jobs, int(execute("select {wall}")[0][0])


def _queues(first: str, last: str, most: int, transaction: Transaction) -> list[Queue]:
    found = []
    rows = transaction.execute_by_index(_QUEUES, first=first, last=last, most=most)
    for (key, total), group in groupby(rows, lambda row: row[:2]):
        kind, _, name = key.partition("/")
        claims = [row[2:] for row in group]
        found.append(
            Queue(kind, name, status_of(kind, claims, ()), total - len(claims))
        )
    return found
