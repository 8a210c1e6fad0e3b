"""Releases the attempts of all durable tasks of a host that shuts down.

An attempt that is released does not count against the task's limit. Each entity would
release its own with its last commit. But there may be no time to stop all entities, or
the process manager may kill the host during the grace period. So the host does it for
all of them, in a few statements.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.entities.durable.tasks.durable_tasks import DurableTasks
from clusterkit.entities.durable.tasks.lifecycle import (
    Event,
    transition,
)
from clusterkit.errors import StoreError
from clusterkit.runtime.faults import describe
from clusterkit.store.statements import execute_for
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.entities")

BATCH: Final = 5000
"""Task records in one statement."""

# A row changes only if it is as this host has committed it, so a repeat does no harm.
# A row that a commit has locked is skipped, since waiting for it could deadlock.
_RELEASE: Final = {
    "postgresql": """
update ck_task set unfinished = unfinished - 1 where ctid = any (array(select (
    select ctid from ck_task found where found.kind = given.kind and found.key = given.key
    and found.id = given.id and found.attempt = given.attempt
    and found.unfinished = given.unfinished for update skip locked)
  from unnest(:kinds::text[], :keys::text[], :ids::bigint[], :attempts::bigint[],
    :counts::bigint[]) given (kind, key, id, attempt, unfinished)))
returning kind, key, id""",
    "sqlite": """
update ck_task set unfinished = unfinished - 1 where rowid in (
  select found.rowid from json_each(:wanted) cross join ck_task found
  on found.kind = json_extract(value, '$[0]') and found.key = json_extract(value, '$[1]')
  and found.id = json_extract(value, '$[2]') and found.attempt = json_extract(value, '$[3]')
  and found.unfinished = json_extract(value, '$[4]'))
returning kind, key, id""",
}


async def release_attempts(host: EntityHost) -> None:
    """Record that the running attempts end with a shutdown, and not with a crash."""
    running = [
        (
            (tasks.activation.kind.name, tasks.activation.key, record.id),
            record,
            status,
        )
        for tasks in host.runtime.registry.tasks.values()
        if isinstance(tasks, DurableTasks)
        for record in tasks.records_of_runs.values()
        if record.spec.durable
        and (status := record.committed) is not None
        and status.is_open
    ]
    for start in range(0, len(running), BATCH):
        batch = running[start : start + BATCH]
        given = [(*row, p.attempt, p.unfinished) for row, _, p in batch]
        try:
            done = await host.store.database().transact(partial(_release, given))
        except StoreError as error:
            fields = {"n": len(running) - start, "error": describe(error)}
            log(logger, logging.WARNING, "attempts_not_refunded", **fields)
            return
        for row, record, status in batch:
            if row in done and record.committed is status:
                record.committed = transition(
                    status, Event.RELEASE, record.spec.attempts
                )


def _release(given: list[Row], transaction: Transaction) -> set[Row]:
    names = "kinds keys ids attempts counts"
    return set(execute_for(_RELEASE, names, given, transaction))
