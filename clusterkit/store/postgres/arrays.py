"""`ColumnDumper`: sends a tuple as an array, in a fraction of the time of a list.

psycopg's own dumper allows for any nesting, type and null. In a batch of saves that took
most of the node's time.
"""

from __future__ import annotations

from struct import Struct, pack
from typing import Any, Final

from psycopg.adapt import Dumper
from psycopg.postgres import types
from psycopg.pq import Format

# Dimensions, whether it has nulls, the type of its items, their number, the first index.
_HEADER: Final = Struct(">iiIii")
_LENGTH: Final = Struct(">i").pack
_NAMES: Final = {bool: "bool", int: "int8", str: "text", bytes: "bytea"}
_OIDS: Final = {cls: types[name].oid for cls, name in _NAMES.items()}
_FIXED: Final = {bool: ("i?", 1), int: ("iq", 8)}
_ONE: Final = {cls: _HEADER.pack(1, 0, oid, 1, 1) for cls, oid in _OIDS.items()}
_AS_BYTES: Final[dict[type, Any]] = {
    bool: Struct("?").pack,
    int: Struct(">q").pack,
    str: str.encode,
    bytes: bytes,
}


class ColumnDumper(Dumper):
    """Writes a tuple whose items all have one type: `bool`, `int`, `str` or `bytes`.

    The parameter has no type of its own, so the statement must cast it.
    """

    format = Format.BINARY

    def dump(self, obj: tuple[Any, ...]) -> bytes:
        """Return the array in PostgreSQL's binary form."""
        size, cls = len(obj), type(obj[0])
        if size == 1 and cls in _ONE:
            item: bytes = _AS_BYTES[cls](obj[0])
            return _ONE[cls] + _LENGTH(len(item)) + item
        if cls not in _OIDS:
            cls = next(base for base in _OIDS if issubclass(cls, base))
        header = _HEADER.pack(1, 0, _OIDS[cls], size, 1)
        if cls in _FIXED:
            code, length = _FIXED[cls]
            fields: list[Any] = [length] * (2 * size)
            fields[1::2] = obj
            return header + pack(f">{code * size}", *fields)
        items = list(map(str.encode, obj)) if cls is str else obj
        fields = [header] * (2 * size + 1)
        fields[1::2] = map(_LENGTH, map(len, items))
        fields[2::2] = items
        return b"".join(fields)
