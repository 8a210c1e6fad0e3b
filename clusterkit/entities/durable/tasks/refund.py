"""A host that shuts down takes back the attempts of all its tasks, in a few statements.

Each entity would do that with its last commit. But there may be no time to stop them all,
or the process manager may kill the host during the grace.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.entities.durable.tasks.keeper import DurableTasks
from clusterkit.errors import StoreError
from clusterkit.logs import log
from clusterkit.runtime.faults import describe
from clusterkit.store.parts import to_json

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.entities")

BATCH: Final = 5000
"""Marks in one statement."""

# A row changes only while it is as this host has committed it, so a repeat does no harm.
# A locked row is left to its commit; waiting for that could deadlock.
_REFUND: Final = {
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
  select found.rowid from json_each(:given) cross join ck_task found
  on found.kind = json_extract(value, '$[0]') and found.key = json_extract(value, '$[1]')
  and found.id = json_extract(value, '$[2]') and found.attempt = json_extract(value, '$[3]')
  and found.unfinished = json_extract(value, '$[4]'))
returning kind, key, id""",
}


async def refund_attempts(host: EntityHost) -> None:
    """Record that the end of this host is no death of the durable tasks that run on it."""
    owed = [
        ((tasks.activation.kind.name, tasks.activation.key, mark.id), mark, progress)
        for tasks in host.runtime.registry.tasks.values()
        if isinstance(tasks, DurableTasks)
        for mark in tasks.marks_of_runs.values()
        if mark.spec.durable
        and (progress := mark.confirmed) is not None
        and progress.is_open
        and progress is not mark.refunded
    ]
    for start in range(0, len(owed), BATCH):
        batch = owed[start : start + BATCH]
        given = [(*row, p.attempt, p.unfinished) for row, _, p in batch]
        try:
            done = await host.store.database().transact(partial(_refund, given))
        except StoreError as error:
            fields = {"n": len(owed) - start, "error": describe(error)}
            log(logger, logging.WARNING, "attempts_not_refunded", **fields)
            return
        for row, mark, progress in batch:
            if row in done:
                mark.refunded = progress


def _refund(given: list[Row], transaction: Transaction) -> set[Row]:
    template = _REFUND[transaction.dialect.engine]
    if transaction.dialect.engine == "sqlite":
        return set(transaction.execute(template, given=to_json(given)))
    names = "kinds", "keys", "ids", "attempts", "counts"
    columns = dict(zip(names, zip(*given, strict=True), strict=True))
    return set(transaction.execute(template, **columns))
