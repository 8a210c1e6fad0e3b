"""The statements that save a batch of rows of `ck_state`.

A save takes effect if the row has the expected version. An expected version of 0 means that
the row must not exist. If the row already has the save's stamp, an earlier attempt of the
same save has written the row, together with the rows of the save's `CommitStatement`s.

An expected version of `-t` means that no row has existed since the time `t`. Such a version
is accepted only until `KEPT_US` after `t`. Later, the row could have been created and
deleted, and the sweep could have removed its tombstone.

SQLite receives and returns a whole batch as one JSON value. The reason is that the
`sqlite3` driver releases the GIL for each row. While the event loop is busy, the driver
then waits 5 ms to get the GIL back.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

from clusterkit.store.engine import Query
from clusterkit.store.state.statements import to_json

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from clusterkit.store.dialect import Dialect
    from clusterkit.store.engine import Row, Transaction
    from clusterkit.store.state.statements import CommitStatement

KEPT_US: Final = 86_400_000_000
"""Microseconds for which a tombstone or an unused lock is kept before the sweep may remove
it."""

DELETED: Final = 1 << 62
"""This bit is set in the stamp of a deletion. It distinguishes the row of a deleted value
from a row that has never had a value."""

Versioned: TypeAlias = "tuple[int, bytes | None]"

AfterSaves: TypeAlias = "Callable[[list[int], Transaction], object]"
"""A function that runs in the transaction of some saves. It receives the stamps of the
saves that have taken effect."""


class Save(NamedTuple):
    """One save.

    Attributes:
        kind: The kind of the row.
        key: Its key.
        version: The version that the row must have.
        stamp: A random number that tells this save from all others.
        data: The new value; None to delete.
        keeps: Whether the save leaves the stored value unchanged. `data` is None then.
        rows: The rows of other tables that are written with the save, by their statement.
    """

    kind: str
    key: str
    version: int
    stamp: int
    data: bytes | None
    keeps: bool = False
    rows: Mapping[CommitStatement, Sequence[Row]] | None = None


_COLUMNS: Final = (
    ":kinds::text[]",
    ":keys::text[]",
    ":versions::bigint[]",
    ":stamps::bigint[]",
    ":values::bytea[]",
    ":nulls::boolean[]",
    ":keeps::boolean[]",
)

# The texts for the placeholders of `_POSTGRES_SAVE`. In a batch, the server looks each row
# up in a table of the saves. A single save needs no such look-up, which saves a fifth of
# the server's time.
_IN_BATCH: Final = {
    "<saves>": f"materialized (select * from unnest({', '.join(_COLUMNS)}))",  # noqa: S608
    "<keeps>": "excluded.stamp in (select stamp from saves where keeps)",
    "<is_expected>": "(excluded.stamp, kept.version) in (select stamp, version from saves)",
}
_ALONE: Final = {
    "<saves>": f"(select {', '.join(f'({column})[1]' for column in _COLUMNS)})",
    "<keeps>": "(:keeps::boolean[])[1]",
    "<is_expected>": "kept.version = (:versions::bigint[])[1]",
}

# A single pass locks the rows in the order of their keys, so two batches cannot deadlock.
# The pass also locks a row that an earlier attempt of the same save has written. That
# counts as a write, and only a commit that has written something waits for the standby. The
# new version is not written as `version + 1`, because the planner would compute that even
# for a stale save, where it can overflow.
_POSTGRES_SAVE: Final = f"""
with saves (kind, key, version, stamp, data, is_null, keeps) as <saves>,
won as (
  insert into ck_state as kept (kind, key, version, stamp, value)
  select kind, key, greatest(version, {{wall}} - 1) + 1, stamp,
    case when not is_null then data end
  from saves where coalesce(
    (select found.version = saves.version or found.stamp = saves.stamp
      from ck_state found where found.kind = saves.kind and found.key = saves.key),
    version = 0 or (version < 0 and {{wall}} + version < {KEPT_US}))
  order by kind, key, saves.version
  on conflict (kind, key) do update set version = excluded.version, stamp = excluded.stamp,
    value = case when <keeps> then kept.value else excluded.value end
  where <is_expected>
  returning kind, key, stamp, version)"""  # noqa: S608

_POSTGRES_STAMPS: Final = """
select found.stamp, found.version
from unnest(:kinds::text[], :keys::text[], :stamps::bigint[]) wanted (kind, key, stamp)
join ck_state found using (kind, key, stamp)"""

_SQLITE_WANTED: Final = """
from json_each(:keys) wanted cross join ck_state found
on found.kind = json_extract(wanted.value, '$[0]')
and found.key = json_extract(wanted.value, '$[1]')"""

_SQLITE_VERSIONS: Final = f"""
select {{wall}}, json_group_array(json_array(wanted.key, version, stamp))
{_SQLITE_WANTED}"""

_SQLITE_WRITE: Final = """
replace into ck_state (kind, key, version, stamp, value)
select json_extract(value, '$[0]'), json_extract(value, '$[1]'),
  json_extract(value, '$[2]'), json_extract(value, '$[3]'),
  substr(:data, json_extract(value, '$[4]'), json_extract(value, '$[5]'))
from json_each(:rows)"""

_SQLITE_KEEP: Final = """
insert into ck_state (kind, key, version, stamp)
select json_extract(value, '$[0]'), json_extract(value, '$[1]'),
  json_extract(value, '$[2]'), json_extract(value, '$[3]')
from json_each(:rows) where true
on conflict (kind, key) do update set version = excluded.version, stamp = excluded.stamp"""


def stamp_for(bits: int, data: bytes | None) -> int:
    """Return the stamp of a save that replaces the value, from 62 random bits."""
    return bits | DELETED if data is None else bits


def holds(expected: int, found: int | None, now: int) -> bool:
    """Return whether a row has the expected version; `found` is None without a row."""
    if found is not None:
        return found == expected
    return expected == 0 or (expected < 0 and now + expected < KEPT_US)


class SaveBatch(Query[dict[int, int]]):
    """Saves that share a statement.

    Saves with the same kind and key must all have different versions, and at most one of
    them may have a version below 1.
    """

    __slots__ = ("_saves",)

    def __init__(self, saves: Sequence[Save]) -> None:
        self._saves = saves

    def __call__(self, transaction: Transaction) -> dict[int, int]:
        """Return the new versions of the saves that took effect now, by their stamps.

        On PostgreSQL, use `find_saved` to find the saves that an earlier attempt has
        written.
        """
        if transaction.dialect.engine == "sqlite":
            return _save_in_sqlite(self._saves, transaction)
        template, columns = self._build()
        return dict(transaction.execute(template, **columns))

    def statement(self, dialect: Dialect) -> tuple[str, dict[str, Row]]:
        """Return the text and the columns for PostgreSQL."""
        template, columns = self._build()
        return dialect.render(template), columns

    def result(self, _: Dialect, rows: list[Row], /) -> dict[int, int]:
        """Return the new versions by their stamps."""
        return dict(rows)

    def _build(self) -> tuple[str, dict[str, Row]]:
        saves = self._saves
        kinds, keys, versions, stamps, values, keeps, _ = zip(*saves, strict=True)
        columns = {
            "kinds": kinds,
            "keys": keys,
            "versions": versions,
            "stamps": stamps,
            "values": tuple([value or b"" for value in values]),
            "nulls": tuple([value is None for value in values]),
            "keeps": keeps,
        }
        statements = _rows_by_statement([(save, (save.stamp,)) for save in saves])
        for statement, rows in statements.items():
            columns.update(statement.arrays(rows))
        return _postgres_save(tuple(statements), is_alone=len(saves) == 1), columns


def find_saved(saves: Sequence[Save], transaction: Transaction) -> dict[int, int]:
    """Return the versions of the rows that have the stamps of these saves, by stamp."""
    if transaction.dialect.engine == "sqlite":
        return {}  # on SQLite, `SaveBatch` has already returned these saves
    kinds, keys, _, stamps, *_ = zip(*saves, strict=True)
    found = transaction.execute(_POSTGRES_STAMPS, kinds=kinds, keys=keys, stamps=stamps)
    return dict(found)


def save_with(
    saves: Sequence[Save], also: AfterSaves, transaction: Transaction
) -> dict[int, int]:
    """Save rows and run `also`, so that both take effect once or not at all.

    Return the same as `SaveBatch`.
    """
    earlier = set()
    # On SQLite, `SaveBatch` also returns the saves that an earlier attempt has written.
    if transaction.dialect.engine == "sqlite":
        earlier = {
            stamp for _, stamp in _versions_in_sqlite(saves, transaction)[1].values()
        }
    saved = SaveBatch(saves)(transaction)
    if new := [s.stamp for s in saves if s.stamp in saved and s.stamp not in earlier]:
        also(new, transaction)
    return saved


def _rows_by_statement(
    saves: Iterable[tuple[Save, Row]],
) -> dict[CommitStatement, list[Row]]:
    """Group the saves' rows by statement.

    Each save comes paired with some columns, which are put in front of each of its rows.
    """
    found: dict[CommitStatement, list[Row]] = {}
    for save, owner in saves:
        for statement, rows in (save.rows or {}).items():
            if rows:
                listed = found.setdefault(statement, [])
                for row in statement.distinct(rows):
                    listed.append(owner + row)
    if len(found) <= 1:
        return found
    return dict(sorted(found.items(), key=lambda item: item[0].name))


@lru_cache(maxsize=256)
def _postgres_save(statements: tuple[CommitStatement, ...], *, is_alone: bool) -> str:
    """Return the SQL of a save with these statements.

    The server runs the final query first, and the `CommitStatement`s after it.
    """
    save = _POSTGRES_SAVE
    for placeholder, text in (_ALONE if is_alone else _IN_BATCH).items():
        save = save.replace(placeholder, text)
    locks = sorted({statement.lock for statement in statements if statement.lock})
    clauses = []
    for n, lock in enumerate(locks):
        given = (one.given for one in statements if one.lock == lock)
        named = " union ".join(f"select kind, key, name from {g} given" for g in given)  # noqa: S608
        clauses.append(f"locked_{n} as materialized ({lock.replace('<named>', named)})")
    clauses += [f"part_{one.name} as ({one.postgres})" for one in statements]
    waits = [f"(select count(*) from locked_{n}) >= 0" for n in range(len(locks))]  # noqa: S608
    where = f" where {' and '.join(waits)}" if waits else ""
    query = f"select stamp, version from won{where}"  # noqa: S608
    return ",\n".join([save, *clauses]) + f"\n{query}"


def _versions_in_sqlite(
    saves: Sequence[Save], transaction: Transaction
) -> tuple[int, dict[int, Any]]:
    """Return the store's time, and each existing row's version and stamp by its save's index."""
    keys = to_json([save[:2] for save in saves])
    [(wall, found)] = transaction.execute(_SQLITE_VERSIONS, keys=keys)
    return wall, {n: (version, stamp) for n, version, stamp in json.loads(found)}


def _save_in_sqlite(saves: Sequence[Save], transaction: Transaction) -> dict[int, int]:
    """Compare the versions, and then write. That is safe because SQLite has a single writer."""
    wall, kept = _versions_in_sqlite(saves, transaction)
    saved, won = {}, []
    for n, save in enumerate(saves):
        version, stamp = kept.get(n, (None, None))
        if is_retry(save, stamp):
            saved[save.stamp] = version
        elif holds(save.version, version, wall):
            version = saved[save.stamp] = max((version or 0) + 1, wall)
            won.append((save, (save.kind, save.key, version)))
    _write_in_sqlite(won, transaction)
    for statement, rows in _rows_by_statement(won).items():
        statement.run_in_sqlite(rows, transaction)
    return saved


def is_retry(save: Save, stamp: int | None) -> bool:
    """Return whether an earlier attempt at a save has written the row with this stamp."""
    return stamp == save.stamp


def _write_in_sqlite(won: list[tuple[Save, Row]], transaction: Transaction) -> None:
    rows, kept = [], []
    data = bytearray(1)  # not empty, because any slice of an empty blob is null
    for save, row in won:
        if save.keeps:
            kept.append((*row, save.stamp))
        else:
            size = None if save.data is None else len(save.data)
            rows.append((*row, save.stamp, len(data) + 1, size))
            data += save.data or b""
    if rows:
        transaction.execute(_SQLITE_WRITE, rows=to_json(rows), data=data)
    if kept:
        transaction.execute(_SQLITE_KEEP, rows=to_json(kept))
