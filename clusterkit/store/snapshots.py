"""The query that reads rows of `ck_state` with their branches, as of one moment."""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.store.compare_and_set import DELETED
from clusterkit.store.parts import to_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction
    from clusterkit.store.parts import Branch

# `offset 0` keeps a look-up for each key; a join may scan a table that has grown.
_POSTGRES: Final = """
with clock as materialized (select {{wall}} as now)
select now, version{columns}
from (select * from clock, unnest(:kinds::text[], :keys::text[])
  with ordinality given (kind, key, n)) wanted
left join lateral (select version, stamp, value from ck_state
  where kind = wanted.kind and key = wanted.key offset 0) found on true
order by n"""

_SQLITE: Final = """
with clock as materialized (select {{wall}} as now)
select json_group_array(json_array(n, now, version{columns}))
from (select now, given.key as n, json_extract(value, '$[0]') as kind,
  json_extract(value, '$[1]') as key from clock, json_each(:keys) given) wanted
left join ck_state found on found.kind = wanted.kind and found.key = wanted.key"""

_VALUE: Final = {
    "postgresql": "value",
    "sqlite": "case when value is not null then hex(value) end",
}


class Snapshot(NamedTuple):
    """A key at one moment.

    Attributes:
        now: The store's time.
        version: The version of its row or tombstone; None if it has neither.
        data: Its value; None without one.
        rows: The rows of each branch.
        is_deleted: Whether its row is the tombstone of a deletion.
    """

    now: int
    version: int | None
    data: bytes | None
    rows: dict[Branch, list[Row]]
    is_deleted: bool


def read_snapshots(
    keys: Sequence[tuple[str, str]],
    branches: tuple[Branch, ...],
    transaction: Transaction,
) -> list[Snapshot]:
    """Return a snapshot for each kind and key."""
    engine = transaction.dialect.engine
    columns = (
        "stamp",
        _VALUE[engine],
        *(branch.as_json[engine] for branch in branches),
    )
    snapshots = []
    for now, version, stamp, value, *found in _select(keys, columns, transaction):
        if engine == "sqlite":
            data = None if value is None else bytes.fromhex(value)
        else:
            data = value
        rows = {b: _rows(b, listed) for b, listed in zip(branches, found, strict=True)}
        is_deleted = data is None and (stamp or 0) >= DELETED
        snapshots.append(Snapshot(now, version, data, rows, is_deleted))
    return snapshots


def read_branch(
    keys: Sequence[tuple[str, str]], branch: Branch, transaction: Transaction
) -> list[list[Row]]:
    """Return the rows of one branch for each kind and key."""
    column = branch.as_json[transaction.dialect.engine]
    return [_rows(branch, row[2]) for row in _select(keys, (column,), transaction)]


def _rows(branch: Branch, found: str | list[list[Any]] | None) -> list[Row]:
    """PostgreSQL returns the JSON of a branch as text, and null without rows."""
    return branch.rows(json.loads(found) if isinstance(found, str) else found or [])


def read_versions(
    keys: Sequence[tuple[str, str]], transaction: Transaction
) -> list[Row]:
    """Return the `now` and the `version` of a snapshot for each kind and key."""
    return _select(keys, (), transaction)


def _select(
    keys: Sequence[tuple[str, str]], columns: tuple[str, ...], transaction: Transaction
) -> list[Row]:
    if transaction.dialect.engine == "postgresql":
        kinds, names = zip(*keys, strict=True)
        return transaction.execute(_query(_POSTGRES, columns), kinds=kinds, keys=names)
    [(found,)] = transaction.execute(_query(_SQLITE, columns), keys=to_json(keys))
    return [tuple(row[1:]) for row in sorted(json.loads(found))]


@lru_cache(maxsize=64)
def _query(template: str, columns: tuple[str, ...]) -> str:
    return template.format(columns="".join(f", {column}" for column in columns))
