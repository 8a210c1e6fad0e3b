"""`LogCleaner`: removes the entries that a deletion or a trim has hidden.

`ck_log_removal` lists the ranges of hidden entries, so any node can continue after a crash.
The cleaner removes entries in small transactions with pauses between them. Those lock no
row that an entity's commit needs. It works on a long range in parts, alternating with the
other ranges. So the erasure of one key does not wait until another key's long log is gone.
"""

# ruff: noqa: S608 - statements are put together from constants

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.errors import StoreError
from clusterkit.store.logs.anchors import INTACT
from clusterkit.store.logs.rows import is_usable, repair_or_discard
from clusterkit.store.state.statements import given_ctids, to_json
from clusterkit.store.sweep import STEP, TIMEOUT, Garbage, sweep_table
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from clusterkit.store.database import Database
    from clusterkit.store.engine import Row, Transaction

logger = logging.getLogger("clusterkit.store")

INTERVAL: Final = 240.0
"""Seconds between two checks for removals that other nodes have left unfinished."""

DELAY: Final = 1.0
"""Seconds between a `wake` and the start of the work, so that many deletions share a
transaction."""

PAUSE: Final = 4.0
"""After a transaction, the cleaner pauses for this many times the transaction's duration."""

OVERDUE: Final = 600_000_000
"""Microseconds after which a removal is so late that the cleaner no longer pauses."""

MAX_RANGES: Final = 250
MAX_ENTRIES: Final = 250
MAX_BYTES: Final = 256 * 1024
"""One transaction removes at most about this many ranges, entries or bytes."""

ERASE_INTERVAL: Final = 10.0
"""While a long cleaning goes on after an erasure, SQLite's write-ahead log is emptied at
this interval in seconds, so that it keeps no copies of erased entries."""

_START: Final = -(1 << 63)
_COLUMNS: Final = ("id", "kind", "key", "name", "generation", "first", "last")
_IN_RANGE: Final = "found.number between given.first and given.last"
_IS_HIDDEN: Final = f"""found.kind = given.kind and found.key = given.key
  and found.name = given.name and found.generation = given.generation and {_IN_RANGE}"""
# Only the rows that an import has added wait until they are `due`; their ids are negative.
# All other rows are due at once, so that a wrong clock cannot delay them.
_DUE: Final = f"""
select * from ck_log_removal where id > :after and (id + 0 > 0 or due <= (select {{wall}}))
order by id limit {MAX_RANGES}"""

# The size in bytes of a range is computed only if that range and the ranges before it have
# at most `MAX_ENTRIES` entries together. Otherwise the size is null.
_SIZED: Final = {
    engine: f"""
select {{wall}} - due, case when reach <= {MAX_ENTRIES} then (
    select coalesce(sum(length(data)), 0) from ck_log_entry found where {_IS_HIDDEN}
  ) end, {", ".join(_COLUMNS)}
from (select *, sum({{least}}(last - first, {MAX_ENTRIES}) + 1) over (order by id) as reach
  from ({_DUE} {lock}) oldest) given
order by id"""
    for engine, lock in (("sqlite", ""), ("postgresql", "for update skip locked"))
}
_REMOVE_IN_POSTGRES: Final = f"""
with given as (delete from ck_log_removal where id = any (array(select unnest(:ids::bigint[])))
  returning *)
delete from ck_log_entry
where {given_ctids("ck_log_entry", "name", "generation", also=_IN_RANGE)}"""
_IS_LISTED: Final = "id in (select value from json_each(:ids))"
_REMOVE_IN_SQLITE: Final = (
    f"""delete from ck_log_entry where rowid in (select found.rowid
    from ck_log_removal given cross join ck_log_entry found
    where given.{_IS_LISTED} and {_IS_HIDDEN})""",
    f"delete from ck_log_removal where {_IS_LISTED}",
)
_ENTRIES: Final = """from ck_log_entry where kind = :kind and key = :key and name = :name
  and generation = :generation and number between :first and :last"""
_FITTING: Final = f"""
select max(number) from (
  select number, size, sum(size) over (order by number) - size as used from (
    select number, length(data) as size {_ENTRIES} order by number limit {MAX_ENTRIES}) head
) sized where used < {MAX_BYTES}"""


class _Unanchored(Garbage):
    """The heads whose anchor is missing or damaged."""

    def remove(self, rows: str, transaction: Transaction, **parameters: Any) -> int:
        """Repair the anchors of these heads, or hand a deleted log's entries to the cleaner."""
        key = ", ".join(self.first)
        found = transaction.execute_by_index(
            f"select {key} from (select {key}, {self.unused} as is_unused {rows} "
            "limit :step) step where is_unused",
            step=STEP,
            **parameters,
        )
        for head in found:
            repair_or_discard(head, transaction)
        return len(found)


_UNANCHORED: Final = _Unanchored(
    "log", {"kind": "", "key": "", "name": "", "generation": 0}, f"not {INTACT}"
)


class LogCleaner:
    """One node's task that removes hidden entries. Creating this object starts the task."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._woken = trio.Event()
        self._erases = False
        database.spawn(self._run)

    def __repr__(self) -> str:
        return f"<LogCleaner of {self._database.location}>"

    def wake(self, *, erases: bool = False) -> None:
        """Start cleaning soon, because entries were hidden. For `erases` see `Transaction`."""
        self._erases = self._erases or erases
        self._woken.set()

    async def _run(self) -> None:
        next_look = trio.current_time() + INTERVAL
        while True:
            with trio.move_on_at(next_look):
                await self._woken.wait()
                await trio.sleep(DELAY)
            self._woken = trio.Event()
            if sweeps := trio.current_time() >= next_look:
                next_look = trio.current_time() + INTERVAL
            try:
                await self.clean(sweeps=sweeps)
            except StoreError as error:
                log(logger, logging.WARNING, "store_not_swept", error=error)

    async def clean(self, *, sweeps: bool) -> None:
        """Remove all entries that are due. With `sweeps`, first look for lost anchors."""
        database, erases = self._database, self._erases
        if not await database.read_in_background(is_usable):
            return
        if sweeps:
            await sweep_table(_UNANCHORED, database)
        after, erased_at = _START, trio.current_time()
        while True:
            began, work = trio.current_time(), partial(_remove_some, after)
            if (progress := await database.transact(work, timeout=TIMEOUT)) is None:
                break
            lateness, after = progress
            if lateness < OVERDUE:
                await trio.sleep(PAUSE * (trio.current_time() - began))
            if self._erases and began - erased_at > ERASE_INTERVAL:
                await database.transact(_request_wal_truncation)
                erased_at = trio.current_time()
        if erases:
            self._erases = self._erases and self._woken.is_set()
            await database.transact(_request_wal_truncation)


def _request_wal_truncation(transaction: Transaction) -> None:
    transaction.erases = True


def _remove_some(after: int, transaction: Transaction) -> tuple[int, int] | None:
    """Remove some entries of the ranges whose ids come after `after`.

    Returns:
        How many microseconds overdue the first range was, and the `after` for the next
        call. None if no range is left.
    """
    execute, engine = transaction.execute_by_index, transaction.dialect.engine
    ranges = execute(_SIZED[engine], after=after)
    if not ranges:
        return None if after == _START else (0, _START)
    ids, room = [], MAX_BYTES
    for _, size, range_id, *_ in ranges:
        if size is None or (room := room - size) < 0:
            break
        ids.append(range_id)
    if not ids:
        _remove_part(ranges[0][2:], transaction)
    elif engine == "sqlite":
        for statement in _REMOVE_IN_SQLITE:
            execute(statement, ids=to_json(ids))
    else:
        execute(_REMOVE_IN_POSTGRES, ids=tuple(ids))
    served, lateness = len(ids) or 1, int(ranges[0][0])
    if served == len(ranges) < MAX_RANGES:
        return None if ids and after == _START else (lateness, _START)
    return lateness, ranges[served - 1][2]


def _remove_part(row: Row, transaction: Transaction) -> None:
    """Remove the first entries of a range that is too large for one transaction."""
    execute = transaction.execute_by_index
    hidden = dict(zip(_COLUMNS, row, strict=True))
    [(last,)] = execute(_FITTING, **hidden)
    if last is not None:
        execute(f"delete {_ENTRIES}", **hidden | {"last": last})
    # The rest of the range is removed later like any other range, even if it is empty.
    first = hidden["last"] if last is None else last + 1
    update = "update ck_log_removal set first = :first where id = :id"
    execute(update, id=hidden["id"], first=first)
