"""Statements whose parameters are *columns*, in the form that libpq takes.

A column is a tuple whose items all have one type: `bool`, `int`, `str` or `bytes`. A column
is sent without an SQL type, so the statement must cast it to an array. This module encodes
columns itself, because psycopg's array dumper handles any nesting, type and null. In a
batch of saves, that dumper would take most of the node's time.
"""

from __future__ import annotations

import re
from functools import lru_cache
from struct import Struct, pack
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from psycopg.adapt import Dumper
from psycopg.postgres import types
from psycopg.pq import Format

if TYPE_CHECKING:
    from collections.abc import Callable

# The header of a binary array: the number of dimensions, whether it has nulls, the type of
# its items, their number, and the first index.
_HEADER: Final = Struct(">iiIii")
_LENGTH: Final = Struct(">i").pack
_NAMES: Final = {bool: "bool", int: "int8", str: "text", bytes: "bytea"}
_OIDS: Final = {cls: types[name].oid for cls, name in _NAMES.items()}
_FIXED: Final = {bool: ("i?", 1), int: ("iq", 8)}
_ITEM_DUMPERS: Final[dict[str, Callable[[Any], bytes]]] = {
    "boolean": Struct("?").pack,
    "bigint": Struct(">q").pack,
    "text": str.encode,
    "bytea": bytes,
}

_COLUMN: Final = re.compile(r"%\(\w+\)b::\w+\[\]")
_COLUMN_OR_ITEM: Final = re.compile(r"%\((\w+)\)b::(\w+)\[\](\)\[1\])?")
_UNNEST: Final = re.compile(
    rf"unnest\(((?:{_COLUMN.pattern},?\s*)+)\)(\s+with ordinality)?(?=\s+(as )?\w+ \()"
)


class Statement(NamedTuple):
    """A statement with numbered parameters.

    Attributes:
        sql: Its text.
        sources: For each parameter, the name of its column and the dumper of the first
            item. The dumper is None if the parameter is the whole column.
        formats: The format of each parameter.
    """

    sql: bytes
    sources: list[tuple[str, Callable[[Any], bytes] | None]]
    formats: list[int]

    def values(self, columns: dict[str, Any]) -> list[bytes]:
        """Return the parameters in PostgreSQL's binary form."""
        return [
            dump_item(columns[name][0]) if dump_item else _dump(columns[name])
            for name, dump_item in self.sources
        ]


@lru_cache(maxsize=512)
def statement_for(text: str, *, is_one_row: bool, is_prepared: bool) -> Statement:
    """Return the statement for SQL that a `Dialect` has rendered.

    Args:
        text: The SQL. Where it has `(:name::text[])[1]`, only that item is sent.
        is_one_row: Whether each column has one item. A simple `select` of one row then
            replaces `unnest`, which would set up a table for each column.
        is_prepared: Whether the server keeps the statement's plan. The arrays are then
            hidden from the planner in subqueries, because otherwise it would plan anew for
            each batch.
    """
    numbers: dict[tuple[str, Callable[[Any], bytes] | None], int] = {}

    def row(found: re.Match[str]) -> str:
        items = _COLUMN.sub(r"(\g<0>)[1]", found[1])
        return f"(select {items}{', 1::bigint' if found[2] else ''} offset 0)"

    def parameter(found: re.Match[str]) -> str:
        name, cast, is_item = found.groups()
        source = name, _ITEM_DUMPERS[cast] if is_item else None
        typed = f"${numbers.setdefault(source, len(numbers) + 1)}::{cast}"
        if is_item:
            return f"{typed})"
        return f"(select {typed}[])" if is_prepared else f"{typed}[]"

    text = _COLUMN_OR_ITEM.sub(
        parameter, _UNNEST.sub(row, text) if is_one_row else text
    )
    formats = [Format.BINARY.value] * len(numbers)
    return Statement(text.replace("%%", "%").encode(), list(numbers), formats)


def are_columns(parameters: dict[str, Any]) -> bool:
    """Return whether all parameters are columns."""
    return {*map(type, parameters.values())} <= {tuple}


class ColumnDumper(Dumper):
    """Encodes columns for the statements that go through psycopg, and not through `Plans`."""

    format = Format.BINARY

    def dump(self, obj: tuple[Any, ...]) -> bytes:
        """Return the array in PostgreSQL's binary form."""
        return _dump(obj)


def _dump(column: tuple[Any, ...]) -> bytes:
    size, cls = len(column), type(column[0])
    if cls not in _OIDS:
        cls = next(base for base in _OIDS if issubclass(cls, base))
    header = _HEADER.pack(1, 0, _OIDS[cls], size, 1)
    if cls in _FIXED:
        code, length = _FIXED[cls]
        fields: list[Any] = [length] * (2 * size)
        fields[1::2] = column
        return header + pack(f">{code * size}", *fields)
    items = list(map(str.encode, column)) if cls is str else column
    fields = [header] * (2 * size + 1)
    fields[1::2] = map(_LENGTH, map(len, items))
    fields[2::2] = items
    return b"".join(fields)
