"""The queries with which a host watches the records. They run on the store's connections."""

# ruff: noqa: S608 - only constants go into the SQL

from __future__ import annotations

import json
import os
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from clusterkit.django.database import ROLE_VARIABLE, TABLE, database
from clusterkit.django.options import QueueName, kind_of
from clusterkit.django.records.table import FRONT, LEVELS, WAITS
from clusterkit.store.dialect import AS_ROLE
from clusterkit.store.task_table import QueueBacklog

if TYPE_CHECKING:
    from collections.abc import Iterator

    from clusterkit.store.engine import Row, Transaction

_DUE: Final = f"""{LEVELS} select alias, queue,
  sum((select count(*) from (select 1 {FRONT} limit :most) front)),
  min((select due {FRONT} limit 1)) from levels group by alias, queue"""
_FIRST_QUEUE: Final = f"""select backend, queue_name from {TABLE} where {WAITS} and <after>
order by backend, queue_name limit 1"""
_NEXT_QUEUE: Final = _FIRST_QUEUE.replace(
    "<after>", "backend = :backend and queue_name > :name"
)
_NEXT_BACKEND: Final = _FIRST_QUEUE.replace("<after>", "backend > :backend")
_CLAIMS: Final = f"select id, claim from {TABLE} where claim is not null"
_PROGRESS: Final = f"select status, claim, worker_ids from {TABLE} where id = :id"


class TaskProgress(NamedTuple):
    """A record's status and claim, and the number of its attempts."""

    status: str
    claim: str | None
    attempts: int


def read(transaction: Transaction, sql: str, **values: object) -> list[Row]:
    """Run SQL on the records under Django's database role; the host's login may lack privileges."""
    if role := _role():
        values[AS_ROLE] = role
    return transaction.execute_by_index(sql, **values)


def count_due(
    asked: list[tuple[QueueName, int]], transaction: Transaction
) -> list[QueueBacklog]:
    """Return the backlogs of some queues, in one statement.

    `asked` pairs each queue with a cap on its count. The statement counts each priority's due
    records up to the highest of those caps.
    """
    values: dict[str, object] = {"most": max(most for _, most in asked)}
    for n, (queue, _) in enumerate(asked):
        values |= {f"backend{n}": queue.backend, f"name{n}": queue.name}
    queues = ", ".join(f"(:backend{n}, :name{n})" for n in range(len(asked)))
    rows = read(transaction, _DUE.replace("(:backend, :name)", queues), **values)
    found = {
        (alias, name): QueueBacklog(int(n), due or 0) for alias, name, n, due in rows
    }
    return [found[queue.backend, queue.name] for queue, _ in asked]


def queues_in_use(transaction: Transaction) -> Iterator[QueueName]:
    """Yield each queue that has a waiting record, whether or not the settings name it."""
    backend = ""
    while found := read(transaction, _NEXT_BACKEND, backend=backend):
        while found:
            [(backend, name)] = found
            yield QueueName(backend, name, kind_of(backend, name))
            found = read(transaction, _NEXT_QUEUE, backend=backend, name=name)


def read_claims(transaction: Transaction) -> dict[str, str]:
    """Return all claims by the ids of their records."""
    return {str(UUID(str(key))): claim for key, claim in read(transaction, _CLAIMS)}


def read_progress(id: str, transaction: Transaction) -> TaskProgress | None:
    """Return a task's status, claim and attempts; None if its record was deleted."""
    for status, claim, hosts in read(transaction, _PROGRESS, id=UUID(id).hex):
        return TaskProgress(status, claim, len(json.loads(hosts)))
    return None


@cache
def _role() -> object:
    # The variable is not set if the database was down when the host started.
    options = database().settings_dict["OPTIONS"]
    return os.environ.get(ROLE_VARIABLE, options.get("assume_role"))
