"""The SQL statements that change the records, steps and alarms of durable tasks.

A commit has at most one row for each record: an insert, an update or a delete.
"""

from __future__ import annotations

from typing import Final

from clusterkit.entities.reminders.rows import COUNTS
from clusterkit.store.state.statements import (
    CommitStatement,
    given_ctids,
    matching_ctids,
)
from clusterkit.store.tasks.alarm_rows import ALARMS
from clusterkit.store.tasks.loads import COLUMNS, NAMES, PROGRESS

INSERTED: Final = CommitStatement(
    "marked",
    COLUMNS,
    f"insert into ck_task (kind, key, {NAMES}) select kind, key, {NAMES} from given",  # noqa: S608
)
"""Writes a new record."""

_CHANGE: Final = """set name = excluded.name, state = excluded.state,
  attempt = excluded.attempt, unfinished = excluded.unfinished, crashes = excluded.crashes,
  data = case when length(excluded.data) > 0 then excluded.data else kept.data end"""
_IS_KEPT: Final = (
    "kept.kind = excluded.kind and kept.key = excluded.key and kept.id = excluded.id"
)

# This upsert never inserts. It is used because `on conflict` always finds the row by its
# primary key, whereas the plan for a join might not.
UPDATED: Final = CommitStatement(
    "updated",
    {"id": int, "name": str, **PROGRESS, "data": bytes},
    f"""insert into ck_task as kept (kind, key, {NAMES})
    select kind, key, {NAMES} from given, lateral (select task_key from ck_task
      where kind = given.kind and key = given.key and id = given.id for update) found
    on conflict (kind, key, id) do update {_CHANGE}""",  # noqa: S608
    sqlite=f"update ck_task as kept {_CHANGE} from given excluded where {_IS_KEPT}",
)
"""Changes the name, the state and the counts of a record; and its `data`, unless that is empty."""

DELETED: Final = CommitStatement(
    "unmarked",
    {"id": int},
    f"delete from ck_task where {given_ctids('ck_task', 'id')}",  # noqa: S608
    sqlite="delete from ck_task where (kind, key, id) in (select kind, key, id from given)",
)
"""Removes a record."""

_IS_IN_RANGE: Final = """found.kind = given.kind and found.key = given.key
  and found.id >= given.low and found.id < given.high"""

STEPS_DELETED: Final = CommitStatement(
    "steps_deleted",
    {"low": str, "high": str},
    f"delete from ck_answer where {matching_ctids('ck_answer', _IS_IN_RANGE)}",  # noqa: S608
    sqlite=f"""delete from ck_answer where (kind, key, id) in (select found.kind, found.key,
    found.id from given cross join ck_answer found where {_IS_IN_RANGE})""",  # noqa: S608
)
"""Removes the steps of a task. The same commit must not write any of those steps."""

# The scheduler locks alarms in this order, too. See `matching_ctids` for why the name is
# matched with `between`.
_LOCK_ALARMS: Final = f"""
select 1 from (<named> order by kind, key, name) saved, lateral (
  select 1 from ck_reminder where kind = saved.kind || '{ALARMS}' and key = saved.key
  and name between saved.name and saved.name order by name for update) kept"""  # noqa: S608

ALARM_SET: Final = CommitStatement(
    "alarm_set",
    {"name": str, "due": int},
    f"""insert into ck_reminder (kind, key, name, due, every, stamp, retry)
    select kind || '{ALARMS}', key, name, due, 0,
    -{COUNTS} * case when due < {{wall}} + 1000000 then due else {{wall}} end, due from given where true
    on conflict (kind, key, name) do update set due = excluded.due, stamp = excluded.stamp,
    retry = excluded.retry""",  # noqa: S608
    lock=_LOCK_ALARMS,
)
"""Writes the alarm of a parked task. The column `stamp` records the time of the commit for
`ClockWatch`, but never a time after `due`."""

_IS_ALARM: Final = (
    f"found.kind = given.kind || '{ALARMS}' and found.key = given.key "
    "and found.name between given.name and given.name order by found.name"
)

ALARM_DELETED: Final = CommitStatement(
    "alarm_deleted",
    {"name": str},
    f"delete from ck_reminder where {matching_ctids('ck_reminder', _IS_ALARM)}",  # noqa: S608
    sqlite=f"""delete from ck_reminder where (kind, key, name) in (select found.kind,
    found.key, found.name from given cross join ck_reminder found where {_IS_ALARM})""",  # noqa: S608
    lock=_LOCK_ALARMS,
)
"""Removes the alarm of a task."""
