"""Keeps the row of a saga's replay key for as long as that saga's run exists.

A saga may wait for months between two replays; see `sagas.steps.bare_sends`. So its key names
the run's row in `ck_task`. The key expires like any key of a task, but a receiver accepts it
until the sweep has removed it, and the sweep renews it if it finds that row.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, TypeAlias

from clusterkit.store.answer_rows import TASK_KEY_LIFE
from clusterkit.store.setup.preparation import exists, may_write
from clusterkit.store.setup.schema import TASKS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.store.engine import Row, Transaction

_Run: TypeAlias = tuple[str, str, int]
"""The kind, key and id of a row of `ck_task`."""

_PREFIX: Final = "(send) "

_ROW_ID: Final = re.compile(
    rf"k{re.escape(_PREFIX)}[0-9a-f]{{32}} ([0-9]{{1,18}}) ([^/]+)/(.+)"
)

REPLAY_ROW: Final = f"kind, key, id, case when id like 'k{_PREFIX}%' then data end"
"""The columns of `ck_answer` that `restore_needed` takes."""

_FIND: Final = """
select kind, key, id from ck_task where kind = :kind and key = :key and id = :id"""
_FIND_ALL: Final = """
select found.* from unnest(:kind::text[], :key::text[], :id::bigint[]) wanted (kind, key, id),
lateral (select kind, key, id from ck_task
  where kind = wanted.kind and key = wanted.key and id = wanted.id offset 0) found"""

_INTO: Final = "insert into ck_answer (kind, key, id, data, expires) "
_INSERT: Final = _INTO + "values (:kind, :key, :id, :data, :expires)"
_INSERT_ALL: Final = f"""{_INTO} select * from
unnest(:kind::text[], :key::text[], :id::text[], :data::bytea[], :expires::bigint[])"""  # noqa: S608


def key_of(message_id: str, task_id: int, entity: str) -> str:
    """Return the replay key for a message of a run of an entity's saga."""
    return f"{_PREFIX}{message_id} {task_id} {entity}"


def run_of(row_id: str) -> _Run | None:
    """Return the run that a row of `ck_answer` names; None unless it has a replay key."""
    found = _ROW_ID.fullmatch(row_id)
    return (found[2], found[3], int(found[1])) if found else None


def restore_needed(removed: list[Row], now: int, transaction: Transaction) -> None:
    """Insert those of the removed answers again that have the replay key of an existing run."""
    keys = [(row, run) for row in removed if (run := run_of(row[2]))]
    if not keys or not exists(transaction, TASKS.tables[0]):
        return
    runs: list[Row] = [*dict.fromkeys(run for _, run in keys)]
    if may_write(TASKS, transaction):  # otherwise, leave the decision to another host
        runs = _for_each(runs, _FIND, _FIND_ALL, transaction)
    existing = {*map(tuple, runs)}
    if needed := [(*row, now + TASK_KEY_LIFE) for row, run in keys if run in existing]:
        _for_each(needed, _INSERT, _INSERT_ALL, transaction)


def _for_each(
    rows: list[Row], for_one: str, for_all: str, transaction: Transaction
) -> list[Row]:
    """Run a statement for each row; on PostgreSQL, run one with an array for each column."""

    def named(values: Iterable[object]) -> dict[str, object]:
        return dict(zip(("kind", "key", "id", "data", "expires"), values, strict=False))

    if transaction.dialect.engine == "postgresql":
        return transaction.execute_by_index(for_all, **named(zip(*rows, strict=True)))
    return [
        found for row in rows for found in transaction.execute(for_one, **named(row))
    ]
