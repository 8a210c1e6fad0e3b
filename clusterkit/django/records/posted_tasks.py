"""Moves the stored tasks that have a *post* into the queue.

A store may hold tasks from before the migration `0003_queue`. Each is an unfinished record without
a claim, and a post: a durable message that starts the saga `QueuedTask.run`. Once that post is
delivered, the store holds the saga instead, with any delay that the task must still wait out.

The saga's step does not run the task, but only sets the record's `due`. A record that has finished,
was deleted or is queued already stays as it is, so the step is safe to repeat.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

import trio
from django.db import transaction
from django.db.models import BigIntegerField, Case, Q, When

from clusterkit.django.database import records, retry_query
from clusterkit.django.records.table import due_at
from clusterkit.django.threads import in_thread

if TYPE_CHECKING:
    from clusterkit.django.models import TaskRecord

_BATCH: Final = 300
"""The most records that one write moves to the queue."""

_unmoved: Final[set[str]] = set()
_writing: Final = trio.Lock()


async def move_to_queue(id: str) -> None:
    """Give a task's record its `due`, so that a worker can claim it.

    The write also moves the records of other waiting sagas. With one write for each record, the
    posts would start sagas faster than they finish, and these would fill the host's memory.
    """
    _unmoved.add(id)
    try:
        while id in _unmoved:
            async with _writing:
                if id in _unmoved:
                    batch = {id, *islice(_unmoved, _BATCH - 1)}
                    locked = await in_thread(retry_query, partial(_update, batch))
                    _unmoved.difference_update(batch - locked)
            if id in _unmoved:  # no event ends the lock
                await trio.sleep(1)
    finally:
        _unmoved.discard(id)


def _update(ids: set[str]) -> set[str]:
    """Give records their `due`; return those that a transaction has locked."""
    # `RUNNING` without a claim means that the attempt was interrupted. Such a record may
    # have a `due` already, and then keeps its position in the queue.
    unqueued = Q(status="READY", due=None) | Q(status="RUNNING", claim=None)
    waiting = records().filter(unqueued, id__in=ids)
    found = waiting.only("due", "run_after", "enqueued_at")
    dues = (When(id=record.id, then=_first_due(record)) for record in found)
    due = Case(*dues, output_field=BigIntegerField())
    free = waiting.select_for_update(skip_locked=True, no_key=True)
    with transaction.atomic(waiting.db):
        records().filter(id__in=free.values("id")).update(status="READY", due=due)
    return {*map(str, waiting.values_list("id", flat=True))}


def _first_due(record: TaskRecord) -> int:
    start = max(record.run_after or record.enqueued_at, record.enqueued_at)
    return record.due or due_at(start)
