"""The SQL that makes the table of records a queue, and that claims a queue's next task.

A record *waits* if it is `READY`, has a time `due`, and has no `claim`. One index has only
those records, in the order in which they start. Times are microseconds of the database's
clock, so the clock of a web server neither delays nor reorders its new tasks.

A plain scan of that index would read all future tasks of a high priority before it came to a
due task of a lower one. So a query hops from one priority in use to the next (`LEVELS`), and
reads only the due tasks of each priority (`FRONT`).

The functions here use Django's connection. Those in `reads.py` use the host's own connections
to the store.
"""

# ruff: noqa: S608 - only constants go into the SQL

from __future__ import annotations

import json
import re
from functools import cache
from itertools import count
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from django.db.models.expressions import RawSQL
from django.utils import timezone

from clusterkit.clock import SECOND
from clusterkit.django.database import (
    POSTGRES_CLOCK,
    TABLE,
    UNFINISHED,
    database,
    model,
    records,
    retry_query,
)
from clusterkit.django.protocol import host_of

if TYPE_CHECKING:
    from collections.abc import Collection
    from datetime import datetime

    from clusterkit.django.models import TaskRecord
    from clusterkit.django.options import QueueName

HELD: Final = 5
"""If this many hosts in a row die during a task, the task counts as the cause. It is then *held*:
its next start is delayed by 30 to 60 minutes, and after further deaths by up to a day. Changing the
number needs a migration, because the condition of an index contains it."""

_TIME_TO_CLAIM: Final = 1.0
"""Seconds for which a claim is retried after database errors. A later retry could start a task
although the host's slot, which is its permit to run tasks, has expired."""

OF_QUEUE: Final = f"from {TABLE} where backend = :backend and queue_name = :name"
WAITS: Final = "status = 'READY' and claim is null and due is not null"
_WAITING: Final = (
    f"from {TABLE} where backend = alias and queue_name = queue and {WAITS}"
)
LEVELS: Final = f"""with recursive levels (alias, queue, level) as (
  select *, 32768 from (values (:backend, :name)) queues union all select alias, queue,
  (select priority {_WAITING} and priority < level order by priority desc limit 1)
  from levels where level is not null)"""
FRONT: Final = f"""{_WAITING} and priority = level and due <= (select {{wall}})
  order by due, enqueued_at"""
_NOT_PAUSED: Final = (
    "not exists (select 1 from ck_limit_pause where name = :kind and digest = '')"
)

# `heads` has the first due record of each priority. Its `limit 999` keeps PostgreSQL from running
# the subquery for each of those records twice. `id = (…)` runs its query once, whereas `id in (…)`
# may run it again, and so claim several records.
_CLAIM: Final = f"""update {TABLE} set claim = :claim where id = ({LEVELS}
  select id from (select (select id {FRONT} limit 1 {{lock}}) id from levels limit 999) heads
  where id is not null limit 1)
and {_NOT_PAUSED} returning {{columns}}"""

# A fast path for the usual case: the first entry of the index is due, has had no attempt, and the
# worker has already imported its function. This one statement then does the work of both `_CLAIM`
# and `attempt.save_start`.
_START: Final = f"""update {TABLE} set claim = :claim, status = 'RUNNING', started_at = :now,
  last_attempted_at = :now, worker_ids = :hosts
where id = (select id {OF_QUEUE} and {WAITS}
  order by priority desc, due, enqueued_at limit 1 {{lock}})
and due <= {{wall}} and worker_ids = '[]' and path = any(string_to_array(:paths, ' '))
and {_NOT_PAUSED} returning {{columns}}"""

# `coalesce` keeps PostgreSQL from scanning the index of failing records once for each id.
_PUT_OFF: Final = f"""update {TABLE} set due = {{wall}} + :pause, misses = misses + 1
where id in (select id from {TABLE} where id in (
  select id {OF_QUEUE} and {WAITS} and priority = :priority and due <= (select {{wall}})
  order by due, enqueued_at limit 200
) and claim is null and path = :path and misses = :misses
and coalesce(problem, '') = :problem {{lock}})"""

_LOCKED: Final = f"""select id from {TABLE} where id = :id
and not exists (select 1 from {TABLE} where id = :id {{lock}})"""

_WORDS: Final = {
    "postgresql": {
        "wall": POSTGRES_CLOCK,
        # `for update` would skip a record while a foreign key to it is being written.
        "lock": "for no key update skip locked",
    },
    "sqlite": {
        "wall": "cast((julianday('now') - 2440587.5) * 86400e6 as integer)",
        "lock": "",
    },
}


def due_in(seconds: float = 0) -> RawSQL:
    """Return a value for `due`, by the database's clock."""
    wall = _WORDS[database().vendor]["wall"]
    return RawSQL(f"{wall} + {round(seconds * SECOND)}", ())  # noqa: S611


def due_at(moment: datetime) -> int:
    """Return a value for `due`. Without USE_TZ, Django has made TIME_ZONE the local zone."""
    return round(moment.timestamp() * SECOND)


def claim_next(
    queue: QueueName, claim: str, imported: Collection[str] = ()
) -> TaskRecord | None:
    """Reserve the first due record of a queue, unless the queue is paused.

    If the record's function is among the `imported` paths, the same statement may also store the
    start of its first attempt, which saves a commit. The returned record is then `RUNNING`.
    """
    tries, end = count(), monotonic() + _TIME_TO_CLAIM
    values: dict[str, Any] = {"claim": claim, **queue._asdict()}

    def take() -> TaskRecord | None:
        db = database()
        # An earlier call that raised may still have committed its claim, so check that first.
        if next(tries) and ((record := read_claimed(claim)) or monotonic() > end):
            return record
        if imported and db.vendor == "postgresql":
            start: dict[str, Any] = {"now": timezone.now(), "paths": " ".join(imported)}
            start["hosts"] = json.dumps([host_of(claim)])
            with db.cursor() as cursor:
                cursor.execute(_sql(_START, db.vendor), values | start)
                if row := cursor.fetchone():
                    return model()(*row)
        return next(iter(records().raw(_sql(_CLAIM, db.vendor), values)), None)

    return retry_query(take)


def read_claimed(claim: str) -> TaskRecord | None:
    """Return the unfinished record that has the given claim, if there is one."""
    found = records().filter(claim=claim, status__in=UNFINISHED)
    return next(iter(found), None)


def put_off_alike(record: TaskRecord, seconds: float) -> None:
    """Postpone the due records that would fail to begin just as `record` has.

    Those are the records with the same function, priority, `misses` and `problem`, among the first
    200 due records of that priority. Each has its `misses` (failures to begin) raised by one.
    """
    names = "backend", "priority", "path", "misses", "problem"
    values = {name: getattr(record, name) for name in names}
    values |= {"name": record.queue_name, "pause": round(seconds * SECOND)}

    def update() -> None:
        with database().cursor() as cursor:
            cursor.execute(_sql(_PUT_OFF, database().vendor), values)

    retry_query(update)


def is_locked(id: str) -> bool:
    """Return whether a write to a record would have to wait for a transaction."""
    sql = _sql(_LOCKED, database().vendor)
    # Check several times, because each `_START` briefly locks the queue's first record, even if
    # that record is not due.
    for _ in range(10):
        if not retry_query(lambda: bool(records().raw(sql, {"id": UUID(id).hex}))):
            return False
        sleep(0.01)
    return True


@cache
def _sql(template: str, vendor: str) -> str:
    """Fill in an SQL template, and turn its `:name` parameters into Django's `%(name)s`."""
    columns = ", ".join(field.name for field in model()._meta.fields)  # noqa: SLF001
    text = template.format(columns=columns, **_WORDS[vendor])
    return re.sub(r"(?<!:):(\w+)", r"%(\1)s", text)
