"""`StoredIndex`: an `Index` as the database's own index on an expression.

The database maintains the index, so saves need no code for it. The expression must never
raise an error, because one bad row would then fail the saves of a whole batch. The
expression computes the positions that `values.rows.index` describes.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final

from clusterkit.store.setup.sql_views import statements

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from clusterkit.store.dialect import Dialect
    from clusterkit.store.engine import Transaction
    from clusterkit.values.rows.index import Index, IndexField

_TEXT: Final = "cast(value as text)"

# SQLite's `json_extract` returns an integer of more than 64 bits as a real.
_SQLITE_CODE: Final = """\
case json_type({text}, {path})
      when 'text' then substr(cast('t' || {item} as blob), 1, {width} + 1)
      when 'integer' then case
        when typeof({item}) = 'real' then iif({item} < 0, 'd', 'g')
        when {item} < 0 then printf('e%019d', {item} + 9223372036854775807 + 1)
        else printf('f%019d', {item}) end
      when 'null' then 'a' when 'false' then 'b' when 'true' then 'c'
      else iif(json_type({text}, '$.state') = 'null', '0', '1') end"""

_IS_VALID: Final = {
    "sqlite": "select 1 from sqlite_schema where name = :name",
    "postgresql": """
select indisvalid from pg_index join pg_class on pg_class.oid = indexrelid
where relname = :name and indrelid = :table::regclass""",
}


class TableIndex:
    """An index that can be added to a table in use. Its SQL is in templates; see `dialect`.

    Args:
        table: The table's name without the prefix.
        name: Its own name without the prefix.
        columns: What follows the table in its definition, by engine.
    """

    def __init__(self, table: str, name: str, columns: Mapping[str, str]) -> None:
        self.table = table
        self.name = name
        self._columns = columns

    def __str__(self) -> str:
        return self.name

    def create(self, engine: str, *, concurrently: bool = True) -> str:
        """Return the statement that builds the index.

        A concurrent build must run outside of a transaction.
        """
        how = "concurrently " * (concurrently and engine == "postgresql")
        on = f"ck_{self.table}{self._columns[engine]}"
        return f"create index {how}if not exists ck_{self.name} on {on}"

    def is_valid(self, transaction: Transaction) -> bool | None:
        """Return whether the index was built completely; None if the store has no such index."""
        dialect = transaction.dialect
        found = transaction.execute(
            _IS_VALID[dialect.engine],
            name=dialect.qualified(self.name),
            table=dialect.qualified(self.table),
        )
        return bool(found[0][0]) if found else None


def partial_index(table: str, name: str, columns: str, condition: str) -> TableIndex:
    """Return an index on the rows that meet a condition, with the same SQL on both engines."""
    definition = f" ({columns}) where {condition}"
    return TableIndex(table, name, dict.fromkeys(("sqlite", "postgresql"), definition))


class StoredIndex(TableIndex):
    """An index of one kind of entity. Its SQL is in templates; see `dialect`.

    Attributes:
        kind: The kind.
        index: Its fields.
        name: Its name without the prefix. The name is a hash of everything that determines
            the rows' positions, so a changed definition gets a new name.
        rows: The condition for its rows.
        position: The expression, by engine.
    """

    def __init__(self, kind: str, index: Index) -> None:
        self.kind = kind
        self.index = index
        words = [kind, *(f"{field.name}:{field.width}" for field in index.fields)]
        name = f"find_{hashlib.sha256(' '.join(words).encode()).hexdigest()[:16]}"
        # The condition is not a plain `kind = …`. With that, SQLite would plan each
        # statement anew for each kind, and PostgreSQL could choose this index where it
        # should use the primary key, or the reverse.
        self.rows = f"kind || '' = {_literal(kind)} and value is not null"
        self.position = {"sqlite": _in_sqlite(index), "postgresql": _in_postgres(index)}
        columns = {
            engine: f"\n  (({position}))\n  where {self.rows}"
            for engine, position in self.position.items()
        }
        super().__init__("state", name, columns)

    def __repr__(self) -> str:
        return f"<StoredIndex {self}>"

    def __str__(self) -> str:
        return f"{self.kind}({', '.join(self.index.names)})"


def index_script(
    dialect: Dialect, indexes: Iterable[StoredIndex], *, with_logs: bool = False
) -> str:
    """Return the SQL that adds the views and these indexes, for an administrator."""
    templates = statements(dialect.engine, with_logs=with_logs)
    view = ("begin", *map(dialect.render, templates), "commit")
    note = "-- For the view and for find; a store that has the rest needs only what follows."
    parts = ["\n".join([note, *(f"{statement};" for statement in view)])]
    parts += (
        f"-- {one}\n{dialect.render(one.create(dialect.engine))};" for one in indexes
    )
    return "\n\n".join(parts)


def _in_sqlite(index: Index) -> str:
    codes = " || x'00' ||\n    ".join(map(_sqlite_code, index.fields))
    lacking = "3100" * len(index.fields)
    return (
        f"cast(case when substr(value, 1, 2) = x'7b22' and json_valid({_TEXT}) then\n"
        f"    {codes} || x'00'\n    else x'{lacking}' end || key as blob)"
    )


def _sqlite_code(field: IndexField) -> str:
    path = _literal(f"$.state.{field.name}")
    item = f"json_extract({_TEXT}, {path})"
    return _SQLITE_CODE.format(text=_TEXT, path=path, item=item, width=field.width)


def _in_postgres(index: Index) -> str:
    names = ", ".join(map(_literal, index.names))
    widths = ", ".join(str(field.width) for field in index.fields)
    return f"ck_position(ck_json(value), key, array[{names}], array[{widths}])"


def _literal(name: str) -> str:
    """Return a kind or a field's name as a string literal of SQL.

    Any `ck_` in the name is split, so that `Dialect` does not replace it with the store's
    prefix.
    """
    text = "'{}'".format(name.replace("'", "''"))
    return text.replace("ck_", "c' || 'k_")
