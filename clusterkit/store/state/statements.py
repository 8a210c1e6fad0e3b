"""`CommitStatement` and `LoadSubquery`: extra SQL in the commit or the load of an entity.

A `CommitStatement` writes another table atomically with the entity's value in `ck_state`. A
`LoadSubquery` reads another table in the same snapshot as that value. Neither needs a
further round trip on PostgreSQL. SQLite gets all rows of a statement as one JSON value;
`compare_and_set` says why.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.store.engine import Row, Transaction

_POSTGRES_TYPES: Final = {int: "bigint", str: "text", bytes: "bytea"}
_OWNER: Final[dict[str, type]] = {"kind": str, "key": str, "version": int}

to_json: Final = json.JSONEncoder(ensure_ascii=False).encode


class CommitStatement:
    """A statement that runs with the saves that take effect, and only with those.

    The statement reads its input from the table `given`. Each row of `given` has the
    `kind`, `key` and new `version` of a save, the statement's own `columns`, and `place`, a
    number that rises from row to row. The statement may only change rows that belong to the
    save's key, or insert new rows. On PostgreSQL all statements of a batch share one
    snapshot, so no two statements may change the same row.

    Args:
        name: One word that no other statement has. SQLite runs the statements in the order
            of their names.
        columns: The type of each column: `int`, `str` or `bytes`. No value may be None,
            and no text may have a NUL or a surrogate.
        sql: The template of the statement; see `dialect`.
        sqlite: The template for SQLite, if it differs from `sql`.
        lock: A query that locks rows on PostgreSQL before any statement runs. It may read
            the `kind` and `key` of the successful saves from the table `won`. The
            placeholder `<named>` stands for a query of `kind`, `key` and `name` from the
            `given` tables of all statements that have this lock.
        unique: The number of leading columns that identify a row. If several rows of one
            save are equal in those columns, only the last row is used. With 0, all rows are
            used.
    """

    def __init__(
        self,
        name: str,
        columns: Mapping[str, type],
        sql: str,
        *,
        sqlite: str = "",
        lock: str = "",
        unique: int = 0,
    ) -> None:
        self.name = name
        self.lock = lock
        self._unique = unique
        self._arrays = [f"{name}_of", *(f"{name}_{column}" for column in columns)]
        self._blobs = [n for n, cls in enumerate(columns.values()) if cls is bytes]
        types = ["bigint", *(_POSTGRES_TYPES[cls] for cls in columns.values())]
        arrays = ", ".join(map(":{}::{}[]".format, self._arrays, types))
        self.given = (
            "(select won.kind, won.key, won.version, part.* "  # noqa: S608
            f"from unnest({arrays}) with ordinality "
            f"part (owner, {', '.join(columns)}, place) "
            "join won on won.stamp = part.owner)"
        )
        self.postgres = f"with given as {self.given} {sql}"
        every = {**_OWNER, **columns}
        fields = ", ".join(map(_sqlite_field, range(len(every)), every.values()))
        self._sqlite = (
            f"with given ({', '.join(every)}, place) as "  # noqa: S608
            f"(select {fields}, key from json_each(:rows)) {sqlite or sql}"
        )

    def __repr__(self) -> str:
        return f"<CommitStatement {self.name}>"

    def distinct(self, rows: Sequence[Row]) -> Sequence[Row]:
        """Return the rows of one save, without those that a later one replaces."""
        if not self._unique or len(rows) == 1:
            return rows
        return list({row[: self._unique]: row for row in rows}.values())

    def size(self, rows: Sequence[Row]) -> int:
        """Return the total length of the `bytes` columns of the rows."""
        size = 0
        for n in self._blobs:
            for row in rows:
                size += len(row[n])
        return size

    def arrays(self, rows: Sequence[Row]) -> dict[str, Row]:
        """Return the parameters of `postgres`, for rows that begin with a save's stamp."""
        return dict(zip(self._arrays, zip(*rows, strict=True), strict=True))

    def run_in_sqlite(self, rows: Sequence[Row], transaction: Transaction) -> None:
        """Run the statement, for rows that begin with a save's kind, key and version."""
        data = bytearray(1)  # not empty, because any slice of an empty blob is null
        listed = [list(row) for row in rows]
        for column in self._blobs:
            n = column + len(_OWNER)
            for row in listed:
                blob = row[n]
                row[n] = len(data) + 1, len(blob)
                data += blob
        transaction.execute(self._sqlite, rows=to_json(listed), data=data)


class LoadSubquery:
    """A query whose rows a load returns together with the value, from the same snapshot.

    Args:
        columns: The name and type of each column of the query: `int`, `str` or `bytes`.
        sql: The template of the query. `wanted.kind` and `wanted.key` name the row that
            is loaded, and `wanted.now` is the store's time. The rows come back in any
            order.

    Attributes:
        size: An SQL term that adds the size of the query's `bytes` columns to a sum; empty
            if the query has no such column.
    """

    def __init__(self, columns: Mapping[str, type], sql: str) -> None:
        self.size = "".join(
            f" + (select coalesce(sum(length({name})), 0) from ({sql}) branch)"  # noqa: S608
            for name, cls in columns.items()
            if cls is bytes
        )
        self._blobs = [n for n, cls in enumerate(columns.values()) if cls is bytes]

        def fields(as_hex: str) -> str:
            return ", ".join(
                as_hex.format(name) if cls is bytes else name
                for name, cls in columns.items()
            )

        postgres, sqlite = fields("encode({}, 'hex')"), fields("hex({})")
        self.as_json = {
            "postgresql": f"(select json_agg(json_build_array({postgres}))::text "  # noqa: S608
            f"from ({sql}) branch)",
            "sqlite": f"json((select json_group_array(json_array({sqlite})) "  # noqa: S608
            f"from ({sql})))",
        }

    def rows(self, found: list[list[Any]]) -> list[Row]:
        """Return the rows in the parsed result of `as_json`."""
        for row in found:
            for n in self._blobs:
                row[n] = bytes.fromhex(row[n])
        return list(map(tuple, found))


def given_ctids(table: str, *columns: str, also: str = "true") -> str:
    """Return PostgreSQL's condition for the entity's rows that match `given` in columns.

    `also` is a further condition, on `found` and `given`.
    """
    match = " and ".join(f"found.{c} = given.{c}" for c in ("kind", "key", *columns))
    return matching_ctids(table, f"{match} and {also}")


def matching_ctids(table: str, condition: str) -> str:
    """Return PostgreSQL's condition for the rows `found` that match a row of `given`.

    The condition finds rows by their ctid, because with a join PostgreSQL often reads the
    whole table. It lists two ctids for each row, in case another transaction updates the
    row concurrently. The statement then finds the row by its old ctid, but rechecks the
    condition with the new ctid. Only a query with `for update` returns the new ctid.

    A statement that uses this condition must not also join `given`. PostgreSQL estimates
    that `given` has one row, and would fetch all matching rows again for each row of
    `given`.

    While an old snapshot holds up the vacuum, a table full of dead rows looks empty to the
    planner. Any index that begins with `kind` then seems good enough. So if the table has
    several such indexes, end `condition` with an `order by` that only the primary key
    provides. The sorted column must be compared with a range, since PostgreSQL drops an
    `order by` on a column that has a single value.
    """
    ctid = f"select ctid from {table} found where {condition}"  # noqa: S608
    both = f"array({ctid}) || array({ctid} for update)"
    return f"ctid = any (array(select unnest({both}) from given))"  # noqa: S608


def _sqlite_field(n: int, cls: type) -> str:
    if cls is bytes:
        start, size = (f"json_extract(value, '$[{n}][{i}]')" for i in (0, 1))
        return f"substr(:data, {start}, {size})"
    # Cast to the column's type, because otherwise a comparison of row values uses no index.
    return f"cast(json_extract(value, '$[{n}]') as {'{i}' if cls is int else '{t}'})"


def execute_for(
    sql: Mapping[str, str], names: str, rows: Sequence[Row], transaction: Transaction
) -> list[Row]:
    """Run the engine's template for some rows.

    SQLite gets the rows as JSON in `:wanted`. PostgreSQL gets one array for each column.
    `names` has the parameter names of those arrays, separated by spaces.
    """
    if transaction.dialect.engine == "sqlite":
        return transaction.execute(sql["sqlite"], wanted=to_json(rows))
    arrays = dict(zip(names.split(), zip(*rows, strict=True), strict=True))
    return transaction.execute(sql["postgresql"], **arrays)
