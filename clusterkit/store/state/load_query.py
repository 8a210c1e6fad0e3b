"""The query of a load: rows of `ck_state` with their subqueries, as of one moment.

A batch has a budget of bytes, its *room*. It returns only as many keys as fit into that
budget, but always at least the first key. The next batch loads the remaining keys.
"""

from __future__ import annotations

import json
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.store.setup.schema import TICKERS
from clusterkit.store.state.compare_and_set import DELETED
from clusterkit.store.state.statements import LoadSubquery, to_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction

TIMER_MARK: Final = LoadSubquery(
    {"version": int},
    f"""select version from ck_state
    where kind = '{TICKERS}' || wanted.kind and key = wanted.key and length(value) > 1""",  # noqa: S608
)
"""Has a row if a host has left one-off timers for the key; see `entities.keeper`."""

_WANTED: Final = {
    "postgresql": """select now, kind, key, n - 1 as n
from clock, unnest(:kinds::text[], :keys::text[]) with ordinality given (kind, key, n)""",
    "sqlite": """select now, json_extract(value, '$[0]') as kind,
json_extract(value, '$[1]') as key, given.key as n from clock, json_each(:keys) given""",
}

# Both engines know the length of a value without reading it.
_WITHIN_ROOM: Final = """select * from (select *, sum(coalesce(
  (select length(value) from ck_state where kind = wanted.kind and key = wanted.key), 0)
  {sizes}) over (order by n) as total from ({wanted}) wanted) sized
where total <= {room} or n = 0"""

# The server keeps a statement's plan only if all parameters are arrays; see `dialect`.
_ROOM: Final = {"postgresql": "(:room::bigint[])[1]", "sqlite": ":room"}

# `offset 0` forces PostgreSQL to look each key up separately. With an ordinary join, a plan
# that was made for a small table may go on scanning the table after it has grown.
_QUERY: Final = {
    "postgresql": """
with clock as materialized (select {{wall}} as now)
select now, version{columns} from ({wanted}) wanted
left join lateral (select version, stamp, value from ck_state
  where kind = wanted.kind and key = wanted.key offset 0) found on true
order by n""",
    "sqlite": """
with clock as materialized (select {{wall}} as now)
select json_group_array(json_array(n, now, version{columns})){first} from ({wanted}) wanted
left join ck_state found on found.kind = wanted.kind and found.key = wanted.key""",
}

# SQLite returns the whole batch as one row of JSON; `compare_and_set` says why. Only the
# first value of a load can exceed the byte budget. So that value is returned as bytes in a
# column of its own, and not as hex in the JSON.
_VALUE: Final = {
    "postgresql": "value",
    "sqlite": "case when n > 0 and value is not null then hex(value) end",
}
_FIRST_VALUE: Final = ", (select value from ck_state where kind = :kind and key = :key)"


class KeySnapshot(NamedTuple):
    """What the store has for one key at one moment.

    Attributes:
        now: The store's time.
        version: The version of its row or tombstone; None if it has neither.
        data: Its value; None without one.
        rows: The rows of each subquery.
        is_deleted: Whether its row is the tombstone of a deletion.
    """

    now: int
    version: int | None
    data: bytes | None
    rows: dict[LoadSubquery, list[Row]]
    is_deleted: bool


def read_snapshots(
    keys: Sequence[tuple[str, str]],
    subqueries: tuple[LoadSubquery, ...],
    room: int,
    transaction: Transaction,
) -> list[KeySnapshot]:
    """Return a snapshot of the first key, and of the further keys that fit into `room` bytes."""
    engine = transaction.dialect.engine
    columns = ("stamp", _VALUE[engine], *(one.as_json[engine] for one in subqueries))
    sizes = "".join(one.size for one in subqueries) if len(keys) > 1 else None
    query = _query(engine, columns, sizes, is_load=True)
    first, listed_rows = _select(query, keys, transaction, room=room)
    snapshots: list[KeySnapshot] = []
    for now, version, stamp, value, *found in listed_rows:
        data = value
        if engine == "sqlite":
            data = None if value is None else bytes.fromhex(value)
            data = data if snapshots else first
        rows = {q: _rows(q, its) for q, its in zip(subqueries, found, strict=True)}
        is_deleted = data is None and (stamp or 0) >= DELETED
        snapshots.append(KeySnapshot(now, version, data, rows, is_deleted))
    return snapshots


def read_subquery(
    keys: Sequence[tuple[str, str]], subquery: LoadSubquery, transaction: Transaction
) -> list[list[Row]]:
    """Return the rows of one subquery for each kind and key."""
    engine = transaction.dialect.engine
    _, found = _select(_query(engine, (subquery.as_json[engine],)), keys, transaction)
    return [_rows(subquery, row[2]) for row in found]


def _rows(subquery: LoadSubquery, found: str | list[list[Any]] | None) -> list[Row]:
    """Decode a subquery's JSON. PostgreSQL returns it as text, or as null if it has no rows."""
    if not found:
        return []
    return subquery.rows(json.loads(found) if isinstance(found, str) else found)


def read_versions(
    keys: Sequence[tuple[str, str]], transaction: Transaction
) -> list[Row]:
    """Return the `now` and the `version` of a snapshot for each kind and key."""
    return _select(_query(transaction.dialect.engine, ()), keys, transaction)[1]


def _select(
    query: str, keys: Sequence[tuple[str, str]], transaction: Transaction, **more: int
) -> tuple[bytes | None, list[Row]]:
    """Run a query; return the first key's value and a row for each key.

    The value is None unless the query returns it separately, as a load on SQLite does.
    """
    if transaction.dialect.engine == "postgresql":
        kinds, names = zip(*keys, strict=True)
        arrays = {name: (value,) for name, value in more.items()}
        return None, transaction.execute(query, kinds=kinds, keys=names, **arrays)
    kind, key = keys[0]
    [(found, *first)] = transaction.execute(
        query, keys=to_json(keys), kind=kind, key=key, **more
    )
    rows = [tuple(row[1:]) for row in sorted(json.loads(found))]
    return first[0] if first else None, rows


@lru_cache(maxsize=64)
def _query(
    engine: str,
    columns: tuple[str, ...],
    sizes: str | None = None,
    *,
    is_load: bool = False,
) -> str:
    """Return a template. With `sizes`, it returns only the keys that fit the byte budget."""
    wanted = _WANTED[engine]
    if sizes is not None:
        wanted = _WITHIN_ROOM.format(sizes=sizes, wanted=wanted, room=_ROOM[engine])
    listed = "".join(f", {column}" for column in columns)
    first = _FIRST_VALUE if is_load else ""
    return _QUERY[engine].format(columns=listed, wanted=wanted, first=first)
