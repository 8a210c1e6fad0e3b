"""The SQL statements that load and change the records of durable tasks.

A commit has at most one row for each record: an insert, an update or a delete.
"""

from __future__ import annotations

from typing import Final

from clusterkit.store.statements import CommitStatement, LoadSubquery, given_ctids

_PROGRESS: Final = {"state": str, "attempt": int, "unfinished": int, "crashes": int}
_COLUMNS: Final = {"id": int, "name": str, "task_key": str, **_PROGRESS, "data": bytes}
_NAMES: Final = ", ".join(_COLUMNS)

TASK_RECORDS: Final = LoadSubquery(
    _COLUMNS,
    f"select {_NAMES} from ck_task where kind = wanted.kind and key = wanted.key",  # noqa: S608
)
"""All records of an entity."""

INSERTED: Final = CommitStatement(
    "marked",
    _COLUMNS,
    f"insert into ck_task (kind, key, {_NAMES}) select kind, key, {_NAMES} from given",  # noqa: S608
)
"""Writes a new record."""

_GIVEN_ROWS: Final = given_ctids("ck_task", "id")

_UPDATE: Final = """update ck_task as kept set state = given.state, attempt = given.attempt,
  unfinished = given.unfinished, crashes = given.crashes,
  data = case when length(given.data) > 0 then given.data else kept.data end from given
  where kept.kind = given.kind and kept.key = given.key and kept.id = given.id"""

UPDATED: Final = CommitStatement(
    "updated",
    {"id": int, **_PROGRESS, "data": bytes},
    f"{_UPDATE} and kept.{_GIVEN_ROWS}",
    sqlite=_UPDATE,
)
"""Changes the state and the counts of a record; and its `data`, unless that is empty."""

DELETED: Final = CommitStatement(
    "unmarked",
    {"id": int},
    f"delete from ck_task where {_GIVEN_ROWS}",  # noqa: S608
    sqlite="delete from ck_task where (kind, key, id) in (select kind, key, id from given)",
)
"""Removes a record."""
