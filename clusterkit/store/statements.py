"""`CommitStatement` and `LoadSubquery`: SQL that joins the commit or load of an entity.

With them, a table other than `ck_state` is written atomically with the entity's value,
and read as of the same moment. Neither takes a further round trip on PostgreSQL. SQLite
gets all rows of a statement as one JSON value; `compare_and_set` says why.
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

    The statement reads the table `given`. That has the `kind`, `key` and new `version` of
    a save, its own columns, and `place`, which rises from row to row. It may change only
    rows that belong to that key, or insert new ones. On PostgreSQL all statements of a
    batch share one snapshot, so no two of them may change the same row.

    Args:
        name: One word that no other statement has. SQLite runs them in this order.
        columns: The type of each column: `int`, `str` or `bytes`. No value may be None,
            and no text may have a NUL or a surrogate.
        sql: The template of the statement; see `dialect`.
        sqlite: The template for SQLite, if it is another one.
        lock: A query that locks rows on PostgreSQL before any statement runs. It may read
            the `kind` and `key` of the saves from the table `won`. `<named>` stands for the
            `kind`, `key` and `name` in `given`, of all statements with this lock.
        unique: The number of leading columns that identify a row. Of one save's rows that
            agree in them, the last counts. 0 keeps all rows.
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
    """A query whose rows a load returns with the value, as of the same moment.

    Args:
        columns: The name and type of each column of the query: `int`, `str` or `bytes`.
        sql: The template of the query. `wanted.kind` and `wanted.key` name the row that
            is loaded, and `wanted.now` is the store's time. The rows come back in any
            order.

    Attributes:
        size: A term that adds the bytes of its rows to a sum; empty if it has no bytes.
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

    With a join, PostgreSQL often reads the whole table. If another transaction updates a row
    meanwhile, a statement finds it by its old ctid and checks its new one. Only a query that
    locks returns the new one.

    The statement must not also join `given`. PostgreSQL expects one row there, and would
    fetch all found rows again for each.

    Beside an old snapshot a table of dead rows counts as empty, so any index that begins
    with `kind` seems to do. If the table has several, end the condition with an `order by`
    that only the primary key has. It needs a range, since PostgreSQL drops it for one value.
    """
    ctid = f"select ctid from {table} found where {condition}"  # noqa: S608
    both = f"array({ctid}) || array({ctid} for update)"
    return f"ctid = any (array(select unnest({both}) from given))"  # noqa: S608


def _sqlite_field(n: int, cls: type) -> str:
    if cls is bytes:
        start, size = (f"json_extract(value, '$[{n}][{i}]')" for i in (0, 1))
        return f"substr(:data, {start}, {size})"
    # Without the type of its column, a comparison of row values uses no index.
    return f"cast(json_extract(value, '$[{n}]') as {'{i}' if cls is int else '{t}'})"


def execute_for(
    sql: Mapping[str, str], names: str, rows: Sequence[Row], transaction: Transaction
) -> list[Row]:
    """Run the engine's template for some rows.

    SQLite gets them as JSON in `:wanted`. PostgreSQL gets an array for each column, under
    the words of `names`.
    """
    if transaction.dialect.engine == "sqlite":
        return transaction.execute(sql["sqlite"], wanted=to_json(rows))
    arrays = dict(zip(names.split(), zip(*rows, strict=True), strict=True))
    return transaction.execute(sql["postgresql"], **arrays)
