"""The queries for a page of the rows of one kind: by key, or by an index.

Run each of these functions with `Database.request`, in the mode `read` or `background`. A
page begins after the last row of the previous page (keyset pagination), so a late page costs
no more than the first.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.store.search.scan import after as key_after
from clusterkit.store.state.statements import to_json
from clusterkit.values.rows.index import ABOVE_ALL, FIRST_CODE, LACKING, NO_STATE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.store.engine import Row, Transaction
    from clusterkit.store.search.indexes import StoredIndex

MOST_BYTES: Final = 1024 * 1024
"""Most bytes of values in a page of an index. A page always has its first value, even if
that is larger."""

_COLUMNS: Final = (
    "key, version, length(value), case when length(value) <= :largest then value end"
)
_BY_KEY: Final = """
select key, version, length(value) from ck_state
where kind = :kind and key >= :start {} and value is not null order by key limit :size"""

_LARGE: Final = {
    "postgresql": """
select key, version, value from ck_state where kind = :kind and key = any(:keys::text[])""",
    "sqlite": """
select key, version, value from ck_state
where kind = :kind and key in (select value from json_each(:keys))""",
}

# Each step of the recursion jumps to the next kind, without reading the rows in between.
_KINDS: Final = """
with recursive found (kind) as (
  select min(kind) from ck_state union all
  select (select min(kind) from ck_state where kind > found.kind) from found
  where kind is not null)
select kind from found where substr(kind, 1, 1) <> '_' and exists (
  select 1 from ck_state where kind = found.kind and value is not null) limit :size"""


class Hit(NamedTuple):
    """A row of a page.

    Attributes:
        key: Its key.
        revision: The column `version`.
        size: The bytes of its value.
        data: Its value; empty in a page of keys.
    """

    key: str
    revision: int
    size: int
    data: bytes


class KeyPage(NamedTuple):
    """Rows in the order of their keys.

    Pass `next` as `after` to get the next page. It is None on the last page.
    """

    rows: list[Hit]
    next: str | None


class IndexPage(NamedTuple):
    """Rows in the order of an index.

    Attributes:
        rows: The rows. The caller must check each row against its query again, because the
            index truncates long texts, and because a large value is read a moment later and
            may have changed.
        positions: The position of each row, for `after`.
        next: The `after` for the next page; None on the last page.
        lacking: The key of a row that lacks a field which the query needs, if there is such
            a row. The page is empty then, because the result could be incomplete.
    """

    rows: list[Hit]
    positions: list[bytes]
    next: bytes | None
    lacking: str | None = None


def read_kinds(transaction: Transaction, *, limit: int = 1_000) -> list[str]:
    """Return the kinds that have values, in order and without clusterkit's own."""
    return sorted(kind for (kind,) in transaction.execute_by_index(_KINDS, size=limit))


def read_keys(
    kind: str,
    transaction: Transaction,
    *,
    prefix: str = "",
    after: str | None = None,
    limit: int,
) -> KeyPage:
    """Return up to `limit` rows whose keys begin with `prefix`, without tombstones.

    The texts must have passed `check_text`.
    """
    start = max(prefix, "" if after is None else key_after(after))
    end = _prefix_upper_bound(prefix)
    rows = transaction.execute_by_index(
        _BY_KEY.format("" if end is None else "and key < :end"),
        kind=kind,
        start=start,
        end=end,
        size=limit + 1,
    )
    found = [Hit(key, revision, size, b"") for key, revision, size in rows[:limit]]
    return KeyPage(found, found[-1].key if rows[limit:] else None)


def read_index(
    index: StoredIndex,
    codes: Sequence[bytes],
    transaction: Transaction,
    *,
    bounds: tuple[bytes, bytes] | None = None,
    descending: bool = False,
    after: bytes | None = None,
    limit: int,
) -> IndexPage | None:
    """Return up to `limit` rows whose leading indexed fields, when encoded, equal `codes`.

    The rows are sorted by the remaining fields, and then by their keys. `bounds` restricts
    the first remaining field to a range, and comes from `IndexField.range`. A row whose
    state is None is never returned. The result is None if the index is not built.
    """
    if not index.is_valid(transaction):
        return None
    engine = transaction.dialect.engine
    position = index.position[engine]
    hint = f"indexed by ck_{index.name}" * (engine == "sqlite")

    def select(columns: str, low: bytes, high: bytes, size: int) -> list[Row]:
        return transaction.execute_by_index(
            f"select {columns} from ck_state {hint} where {index.rows} "  # noqa: S608
            f"and {position} > :low and {position} < :high "
            f"order by {position}{' desc' * descending} limit :size",
            low=low,
            high=high,
            size=size,
            largest=MOST_BYTES // limit,
        )

    for n in range(min(len(codes) + 1, len(index.index.fields))):
        start = b"".join(codes[:n])
        if lacking := select(
            "key", start + NO_STATE + ABOVE_ALL, start + LACKING + ABOVE_ALL, 1
        ):
            return IndexPage([], [], None, lacking[0][0])
    start = b"".join(codes)
    low, high = start or FIRST_CODE, start + ABOVE_ALL
    if bounds is not None:
        low, high = start + bounds[0], start + bounds[1]
    if after is not None:
        low, high = (low, min(high, after)) if descending else (max(low, after), high)
    rows = select(f"{_COLUMNS}, {position}", low, high, limit + 1)
    return _with_values(index.kind, rows, limit, transaction)


def _with_values(
    kind: str, rows: list[Row], limit: int, transaction: Transaction
) -> IndexPage:
    """Return a page of the rows that fit into `MOST_BYTES`.

    The first query has left out large values, so those are read here.
    """
    taken: list[Row] = []
    total = 0
    for row in rows[:limit]:
        total += row[2]
        if taken and total > MOST_BYTES:
            break
        taken.append(row)
    large = {}
    if keys := tuple(row[0] for row in taken if row[3] is None):
        engine = transaction.dialect.engine
        wanted = to_json(keys) if engine == "sqlite" else keys
        read = transaction.execute(_LARGE[engine], kind=kind, keys=wanted)
        large = {key: (revision, data) for key, revision, data in read}
    found, positions = [], []
    for key, version, _, small, position in taken:
        revision, data = large.get(key, (version, small))
        if data is not None:  # else it was deleted meanwhile
            found.append(Hit(key, revision, len(data), data))
            positions.append(position)
    return IndexPage(found, positions, taken[-1][-1] if rows[len(taken) :] else None)


def _prefix_upper_bound(prefix: str) -> str | None:
    """Return the smallest text that sorts after all texts with this prefix, if there is one."""
    if not (stem := prefix.rstrip("\U0010ffff")):
        return None
    return stem[:-1] + ("\ue000" if stem[-1] == "\ud7ff" else chr(ord(stem[-1]) + 1))
