"""The statements by which answers and reminders join a commit or a load."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.store.parts import Branch, Part, matching_ctids
from clusterkit.store.schema import CRON, NEXT, SEPARATOR, extra_range

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.entities.reminders.rows import Row as ReminderRow
    from clusterkit.store.engine import Row

KNOWN_KEYS: Final = 256
"""Most idempotency keys that a load returns."""

CALLERS: Final = Branch(
    {"id": str, "expires": int, "data": bytes},
    """select id, expires, data from ck_answer where kind = wanted.kind
    and key = wanted.key and id >= 'c' and id < 'd' and expires > wanted.now""",
)
"""The answers of all callers that have not expired."""

PAGES: Final = Branch(
    {"id": str, "expires": int},
    """select id, expires from ck_answer where kind = wanted.kind
    and key = wanted.key and id >= 'p' and id < 'q' and expires > wanted.now""",
)
"""The pages of answers that have not expired, without their data."""

KEYS: Final = Branch(
    {"id": str},
    f"""select id from ck_answer where kind = wanted.kind and key = wanted.key
    and id >= 'k' and id < 'l' and expires > wanted.now limit {KNOWN_KEYS}""",  # noqa: S608
)
"""The ids of some idempotency keys that have not expired."""

ANSWERED: Final = Part(
    "answered",
    {"id": str, "expires": int, "data": bytes},
    """insert into ck_answer (kind, key, id, expires, data)
    select kind, key, id, expires, data from given where true
    on conflict (kind, key, id) do update
    set expires = excluded.expires, data = excluded.data""",
    unique=1,
)
"""Writes a row of answers."""

FORGOTTEN: Final = Part(
    "forgotten",
    {"id": str},
    "delete from ck_answer where (kind, key, id) in (select kind, key, id from given)",
)
"""Removes a row of answers that the same commit does not write."""

# The scheduler locks main rows in this order, and only then writes extra rows. With a
# join, PostgreSQL may read the whole table.
_LOCK_REMINDERS: Final = """
select 1 from (select kind, key from won order by kind, key) saved, lateral (
  select 1 from ck_reminder where kind = saved.kind and key = saved.key
  order by name for update) kept"""

REMINDED: Final = Part(
    "reminded",
    {"row_kind": str, "row_key": str, "name": str}
    | {"due": int, "every": int, "stamp": int, "retry": int},
    """insert into ck_reminder (kind, key, name, due, every, stamp, retry)
    select row_kind, row_key, name, due, every, stamp, retry from given where true
    on conflict (kind, key, name) do update set due = excluded.due,
    every = excluded.every, stamp = excluded.stamp, retry = excluded.retry""",
    lock=_LOCK_REMINDERS,
    unique=3,
)
"""Writes rows of `ck_reminder`; see `reminder_rows`."""

_SPARED, _NAMED, _ALL = range(3)

_IS_CANCELLED: Final = f"""
found.kind = given.row_kind and found.key between given.low and given.high
and (given.which = {_ALL} or (given.which = {_NAMED} and found.name = given.name))
and (found.kind, found.key, found.name) not in
  (select row_kind, low, name from given spared where which = {_SPARED})"""  # noqa: S608

CANCELLED: Final = Part(
    "cancelled",
    {"which": int, "row_kind": str, "low": str, "high": str, "name": str},
    f"delete from ck_reminder where {matching_ctids('ck_reminder', _IS_CANCELLED)}",  # noqa: S608
    sqlite=f"""delete from ck_reminder where (kind, key, name) in (
    select found.kind, found.key, found.name from given cross join ck_reminder found
    where {_IS_CANCELLED})""",  # noqa: S608
    lock=_LOCK_REMINDERS,
)
"""Removes ranges of rows of `ck_reminder`, but not those that `REMINDED` writes."""


def reminder_rows(
    kind: str,
    key: str,
    changes: Mapping[str, Sequence[ReminderRow]],
    *,
    cleared: bool = False,
) -> dict[Part, list[Row]]:
    """Return the parts for all that one commit does to the reminders of an entity.

    Args:
        kind: The kind of the entity.
        key: Its key.
        changes: The rows that replace those of a reminder, by its name; none to cancel it.
        cleared: Whether all other reminders are removed.
    """
    written: list[Row] = [tuple(row) for rows in changes.values() for row in rows]
    removed: list[Row] = [(_SPARED, row[0], row[1], "", row[2]) for row in written]
    extras = kind + CRON, kind + NEXT
    if cleared:
        low, high = extra_range(key)
        removed.append((_ALL, kind, key, key, ""))
        removed += [(_ALL, extra, low, high, "") for extra in extras]
    else:
        for name in changes:
            both = key + SEPARATOR + name
            removed.append((_NAMED, kind, key, key, name))
            removed += [(_ALL, extra, both, both, "") for extra in extras]
    return {REMINDED: written, CANCELLED: removed}
