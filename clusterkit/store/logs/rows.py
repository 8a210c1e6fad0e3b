"""The SQL for the logs of durable entities: their heads, their entries and their removal.

A *head* is a row of `ck_log`. It names the first and the last entry that can be read. A
deletion or a trim changes only heads, and records the hidden entries in `ck_log_removal`
for the `cleaner`. A log that begins again after a deletion has a new *generation*, so its
entries do not collide with the old entries that wait for their removal.

Some deletions cannot remove the head; `anchors` explains how those are detected.
"""

# ruff: noqa: S608 - statements are put together from constants

from __future__ import annotations

import json
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.config import MIB
from clusterkit.store.logs.anchors import (
    ANCHOR,
    ANCHOR_KEY,
    ANCHOR_KIND,
    KEY_LIVES,
    LIVE,
)
from clusterkit.store.setup.preparation import may_write
from clusterkit.store.setup.schema import LOGS
from clusterkit.store.state.statements import (
    CommitStatement,
    LoadSubquery,
    given_ctids,
    matching_ctids,
    to_json,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction

PAGE_BYTES: Final = 4 * MIB
"""Bytes after which a page takes no further entry."""

_NO_BOUND: Final = 1 << 61
"""A number above that of any entry. Twice this number still fits into 64 bits."""


class Head(NamedTuple):
    """The generation of a log, and the numbers of its first and its last entry."""

    generation: int
    first: int
    last: int

    @property
    def length(self) -> int:
        """The number of entries that can be read."""
        return self.last - self.first + 1


class PageRequest(NamedTuple):
    """Asks for the first `limit` entries after the number `after`.

    If `after` is None, it asks for the last `limit` entries.
    """

    kind: str
    key: str
    name: str
    after: int | None
    before: int | None
    limit: int

    def bounds(self) -> tuple[int, int]:
        """Return the lowest and the highest number that `after` and `before` allow."""
        before = _NO_BOUND if self.before is None else min(self.before, _NO_BOUND)
        return min(self.after or 0, _NO_BOUND) + 1, before - 1


_LOG: Final = {"name": str, "generation": int}
_RANGE: Final = {**_LOG, "first": int, "last": int}
_HEAD: Final = {**_RANGE, "declared": str}
_OF_KEY: Final = "kind = :kind and key = :key"

_QUEUE: Final = """
insert into ck_log_removal (due, kind, key, name, generation, first, last)
select {wall}, kind, key, name, generation, first, last"""
_INSERT_HEAD: Final = f"insert into ck_log (kind, key, {', '.join(_HEAD)})"
_INSERT_ANCHOR: Final = f"""
insert into ck_reminder (kind, key, name, due, every, stamp, retry)
select kind || '{ANCHOR_KIND}', key || suffix, cast(generation as text), 0, {ANCHOR}, 0, 0
from (select '' as suffix union all select {ANCHOR_KEY}) suffixes cross join"""
_OF_HEAD: Final = f"""kind = :kind || '{ANCHOR_KIND}' and name = cast(:generation as text)
  and key < :key || ' '"""
_IS_CONTROL: Final = (
    f"found.kind = given.kind || '{ANCHOR_KIND}' and found.key = given.key"
)
_CONTROLS_IN_SQLITE: Final = f"""(kind, key, name) in (select found.kind, found.key, found.name
  from given cross join ck_reminder found where {_IS_CONTROL})"""
_ONE_HEAD: Final = (
    f"ck_log where {_OF_KEY} and name = :name and generation = :generation"
)

HEADS: Final = LoadSubquery(
    {**_HEAD, "is_live": int},
    f"""select {", ".join(_HEAD)}, cast({LIVE} as integer) as is_live from ck_log
    where kind = wanted.kind and key = wanted.key""",
)
"""The heads of an entity's logs; see `live_heads`. The column `declared` lists the logs
that the entity's class had when the head was last written."""

# SQLite runs the statements in the order of their names. The names are chosen so that the
# statements in `DELETION` run first.
ABANDONED: Final = CommitStatement(
    "log_abandoned",
    {"unused": int},
    f"{_QUEUE} from ck_log where {given_ctids('ck_log')} and first <= last",
    sqlite=f"{_QUEUE} from given cross join ck_log using (kind, key) where first <= last",
)
CLEARED: Final = CommitStatement(
    "log_cleared",
    {"unused": int},
    f"delete from ck_log where {given_ctids('ck_log')}",
    sqlite="delete from ck_log where (kind, key) in (select kind, key from given)",
)
UNANCHORED: Final = CommitStatement(
    "log_control_rows",
    {"unused": int},
    f"delete from ck_reminder where {matching_ctids('ck_reminder', _IS_CONTROL)}",
    sqlite=f"delete from ck_reminder where {_CONTROLS_IN_SQLITE}",
)
DELETION: Final = (ABANDONED, CLEARED, UNANCHORED)
"""These statements hide all logs that an entity had before this commit. The anchors are
deleted together with the entity's reminders."""

_MARK: Final = "update ck_reminder set stamp = 1 where"
MARKED: Final = CommitStatement(
    "log_marked",
    {"unused": int},
    f"{_MARK} {matching_ctids('ck_reminder', _IS_CONTROL)}",
    sqlite=f"{_MARK} {_CONTROLS_IN_SQLITE}",
)
"""Used instead of `DELETION` if the database user lacks privileges on the log tables. It
marks the control rows; see `anchors`."""

APPENDED: Final = CommitStatement(
    "log_entries",
    {**_LOG, "number": int, "at": int, "data": bytes},
    """insert into ck_log_entry (kind, key, name, generation, number, at, data)
    select kind, key, name, generation, number, at, data from given""",
)
"""Writes an entry."""

MOVED: Final = CommitStatement(
    "log_heads",
    _HEAD,
    f"""{_INSERT_HEAD} select kind, key, {", ".join(_HEAD)} from given where true
    on conflict (kind, key, name, generation) do update
    set first = excluded.first, last = excluded.last, declared = excluded.declared""",
    unique=2,
)
"""Writes a head."""

ANCHORED: Final = CommitStatement(
    "log_started", {"generation": int}, f"{_INSERT_ANCHOR} given"
)
"""Writes the anchor and the control row of a new head."""

TRIMMED: Final = CommitStatement("log_trimmed", _RANGE, f"{_QUEUE} from given")
"""Records a range of entries for removal."""

# The entries' numbers have no gaps, so a page is a range of numbers, and needs no `limit`.
_LOW: Final = "{most}(wanted.low, first)"
_HIGH: Final = "{least}(wanted.high, last)"
_IS_HEAD: Final = f"""ck_log.kind = wanted.kind and ck_log.key = wanted.key
  and ck_log.name = wanted.name and {LIVE}"""
_IS_IN_PAGE: Final = f"""entry.kind = wanted.kind and entry.key = wanted.key
  and entry.name = wanted.name and number between {{most}}({_LOW}, {_HIGH} - behind)
  and {{least}}({_HIGH}, {_LOW} + ahead)"""
_USED: Final = """sum(length(data)) over
  (order by n, case when ahead < behind then number else -number end) - length(data)"""
_WANTED: Final = ("kind", "key", "name", "low", "high", "ahead", "behind", "n")
_FROM_JSON: Final = ", ".join(f"json_extract(value, '$[{n}]')" for n in range(8))

# `offset 0` forces PostgreSQL to look each request up separately. SQLite returns everything
# as one row of JSON; `compare_and_set` says why.
_PAGES: Final = {
    "postgresql": f"""
select n, number, at, data from (select n, number, at, data, {_USED} as used
  from unnest(:kind::text[], :key::text[], :name::text[], :low::bigint[], :high::bigint[],
    :ahead::bigint[], :behind::bigint[], :n::bigint[]) wanted ({", ".join(_WANTED)}),
  lateral (select generation, first, last from ck_log where {_IS_HEAD} offset 0) head,
  lateral (select number, at, data from ck_log_entry entry
    where entry.generation = head.generation and {_IS_IN_PAGE} offset 0) found) sized
where used < {PAGE_BYTES}""",
    "sqlite": f"""
with wanted ({", ".join(_WANTED)}) as (select {_FROM_JSON} from json_each(:wanted))
select json_group_array(json_array(n, number, at,
  (select hex(data) from ck_log_entry where rowid = place)))
from (select n, number, at, entry.rowid as place, {_USED} as used
  from wanted cross join ck_log cross join ck_log_entry entry
  where {_IS_HEAD} and entry.generation = ck_log.generation and {_IS_IN_PAGE})
where used < {PAGE_BYTES}""",
}


def read_pages(
    requests: Sequence[PageRequest], transaction: Transaction
) -> list[list[Row]]:
    """Return the `number`, `at` and `data` of the entries of each page, in their order.

    All pages together are limited to `PAGE_BYTES`, plus the entry that crosses that bound.
    If the first page alone is larger, it is truncated. Later pages that do not fit are left
    out of the result.
    """
    wanted = []
    for n, request in enumerate(requests):
        reach = request.limit - 1, _NO_BOUND
        ahead, behind = reach[::-1] if request.after is None else reach
        wanted.append((*request[:3], *request.bounds(), ahead, behind, n))
    rows: list[Row]
    query = _PAGES[transaction.dialect.engine]
    if transaction.dialect.engine == "sqlite":
        [(text,)] = transaction.execute(query, wanted=to_json(wanted))
        rows = [(*row, bytes.fromhex(data)) for *row, data in json.loads(text)]
    else:
        columns = dict(zip(_WANTED, zip(*wanted, strict=True), strict=True))
        rows = transaction.execute(query, **columns)
    rows.sort()
    pages: list[list[Row]] = [[] for _ in requests]
    for row in rows:
        pages[row[0]].append(row[1:])
    is_cut = sum(len(row[3]) for row in rows) >= PAGE_BYTES
    return pages[: max(rows[-1][0], 1)] if is_cut else pages


def live_heads(rows: Sequence[Row]) -> list[Row]:
    """Return the rows of `HEADS` that can be read, without their last column."""
    return [row[:-1] for row in rows if row[-1]]


def read_heads(kind: str, key: str, transaction: Transaction) -> dict[str, Head]:
    """Return the heads of an entity by name; none if the store has no logs."""
    if not is_usable(transaction):
        return {}
    query = f"select {', '.join(_RANGE)} from ck_log where {_OF_KEY} and {LIVE}"
    rows = transaction.execute(query, kind=kind, key=key)
    return {name: Head(*head) for name, *head in rows}


def add_head(
    kind: str,
    key: str,
    name: str,
    head: Head,
    transaction: Transaction,
    *,
    declared: str = "",
) -> None:
    """Write the head of a new generation, its anchor and its control row."""
    log = {"kind": kind, "key": key, "name": name, **head._asdict()}
    insert = f"{_INSERT_HEAD} values (:kind, :key, :{', :'.join(_HEAD)})"
    transaction.execute(insert, **log, declared=declared or name)
    transaction.execute(f"{_INSERT_ANCHOR} {_ONE_HEAD}", **log)


def discard(
    kind: str, key: str, transaction: Transaction, name: str | None = None
) -> int:
    """Hide all logs of an entity, or the one with `name`; return how many entries they had."""
    if not is_usable(transaction):
        transaction.execute(f"{_MARK} {_OF_KEY}", kind=kind + ANCHOR_KIND, key=key)
        return 0
    query = f"select name, generation from ck_log where {_OF_KEY}"
    return sum(
        discard_head((kind, key, *row), transaction)
        for row in transaction.execute(query, kind=kind, key=key)
        if name in (None, row[0])
    )


def discard_head(log: Row, transaction: Transaction) -> int:
    """Hide the log with a kind, key, name and generation; return how many entries it had."""
    values = dict(zip(("kind", "key", *_LOG), log, strict=True))
    head = f"from {_ONE_HEAD}"
    transaction.execute(f"{_QUEUE} {head} and first <= last", **values)
    lengths = transaction.execute(f"delete {head} returning last - first + 1", **values)
    transaction.execute(
        f"delete from ck_reminder where {_OF_HEAD} and key >= :key", **values
    )
    return sum(length for (length,) in lengths)


def repair_or_discard(log: Row, transaction: Transaction) -> None:
    """Write the anchor of a log again, or hide the log if its key was deleted."""
    values = dict(zip(("kind", "key", *_LOG), log, strict=True))
    execute = partial(transaction.execute, **values)
    for is_live, key_lives in execute(f"select {LIVE}, {KEY_LIVES} from {_ONE_HEAD}"):
        if is_live:
            execute(f"delete from ck_reminder where {_OF_HEAD} and key > :key")
            execute(f"{_INSERT_ANCHOR} {_ONE_HEAD} on conflict do nothing")
        elif not key_lives:
            discard_head(log, transaction)


def is_usable(transaction: Transaction) -> bool:
    """Return whether the store has logs, and this user has the rights for them.

    A node that uses no logs may lack those privileges. If such a node deletes a key, the
    key's logs still count as deleted; see `anchors`.
    """
    return may_write(LOGS, transaction)
