"""Releases the attempts of all durable tasks of a host that shuts down.

To *release* an attempt is to refund it, so that it does not count against the task's
`attempts`. Normally each entity releases its own attempts in its last commit. But there may
be no time to stop all entities, or the process manager may kill the host during the grace
period. So the host releases the attempts of all entities at once, in a few statements.

A commit writes a whole record, so it could count a released attempt again. Therefore each
commit that begins after the release stores its attempts as released. A commit may also be
in flight already. So the statements run a second time after that commit, among the node's
last writes.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.errors import StoreError
from clusterkit.runtime.faults import describe
from clusterkit.sagas.durable_tasks import DurableTasks
from clusterkit.sagas.lifecycle import (
    TaskEvent,
    transition,
)
from clusterkit.store.state.statements import execute_for
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.durable.host import DurableHost
    from clusterkit.durable.output_gate import CommitGroup, OutputGate
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.entities")

BATCH: Final = 5000
"""Task records in one statement."""

# A row is updated only if it still has the counts that this host has committed. So running
# the statement twice does no harm.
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


async def release_attempts(durables: DurableHost) -> None:
    """Record that the open attempts end with a shutdown, and not with a crash."""
    durables.counts_attempts = False
    runtime = durables.host.runtime
    every = [t for t in runtime.registry.tasks.values() if isinstance(t, DurableTasks)]
    gates = [tasks.activation.gate for tasks in every]
    sent = {gate: gate.sent for gate in gates if gate.sent and gate.sent.needs_commit}
    try:
        async with durables.release_lock:
            await _release_committed(durables, every)
    finally:  # Do this even if the caller has run out of time.
        durables.tables.database.spawn_awaited(_release_rest, durables, every, sent)


async def _release_rest(
    durables: DurableHost,
    every: list[DurableTasks],
    sent: dict[OutputGate, CommitGroup],
) -> None:
    """Wait for the commit that was under way, and release what is still open."""
    for gate, group in sent.items():
        while gate.sent is group:
            await gate.changed()
    async with durables.release_lock:
        await _release_committed(durables, every)


async def _release_committed(durables: DurableHost, every: list[DurableTasks]) -> None:
    """Release the attempts that the last commits of these tasks have left open."""
    running = [
        ((tasks.activation.kind.name, tasks.activation.key, record.id), record, status)
        for tasks in every
        for record in tasks.records
        if record.spec.durable
        and (status := record.committed) is not None
        and status.is_open
    ]
    for start in range(0, len(running), BATCH):
        batch = running[start : start + BATCH]
        given = [(*row, p.attempt, p.unfinished) for row, _, p in batch]
        try:
            done = await durables.tables.database.transact(partial(_release, given))
        except StoreError as error:
            fields = {"n": len(running) - start, "error": describe(error)}
            log(logger, logging.WARNING, "attempts_not_refunded", **fields)
            return
        for row, record, status in batch:
            # If the attempt has no run yet, leave it open in memory. It then either begins,
            # or is withdrawn.
            if row in done and record.committed is status and record.run is not None:
                record.committed = transition(
                    status, TaskEvent.RELEASE, record.spec.attempts
                )


def _release(given: list[Row], transaction: Transaction) -> set[Row]:
    names = "kinds keys ids attempts counts"
    return set(execute_for(_RELEASE, names, given, transaction))
