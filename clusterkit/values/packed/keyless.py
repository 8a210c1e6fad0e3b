"""Rows: the form of nested instances that has no keys, and the way back to the usual form.

A *row* is an instance as an array of its values. The outermost instance carries a *shape*,
which has the names of all classes and fields. So `with_keys` needs no class, and gives
exactly the usual bytes. Whoever has other classes than the sender reads those bytes.

`wire/keyless_records.py` says which records may have rows. They have nothing to do with the rows
of the store. docs/internals/wire-protocol.md describes the form in section 9.5.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

import msgpack

from clusterkit.values.classes.class_codecs import OPTIONAL
from clusterkit.values.packed.extensions import INSTANCE, TUPLE

MAX_WITH_KEYS: Final = 32 * 1024
"""Most bytes that a record with rows would have with keys: half of `MAX_WHOLE` in `wire/bulk.py`.
It is then sent whole in either form, even if it gets its address and the header of a durable call
later."""

_unpack: Final = partial(msgpack.unpackb, strict_map_key=False)


class TooLongForRows(Exception):
    """A record with rows has grown beyond `MAX_WITH_KEYS`."""


class RowPacker(partial[bytes]):
    """A packer that measures the rows of one record.

    Attributes:
        size: Bytes of the extension values with rows.
        saved: At most so many more bytes would they have with keys.
    """

    __slots__ = ("saved", "size")

    saved: int
    size: int


def row_packer() -> RowPacker:
    """Return a new packer for rows."""
    return RowPacker(msgpack.Packer(strict_types=True).pack)


def with_keys(data: bytes) -> bytes:
    """Return the usual bytes of an instance for those of its rows.

    Raises:
        Exception: Any, if the bytes are invalid.
    """
    name, fields, row = _unpack(data)
    return _Expansion(2 * MAX_WITH_KEYS - len(data)).of_row(name, fields, row)


class _Expansion:
    """Gives the rows of one extension value their keys, which may have `room` bytes."""

    def __init__(self, room: int) -> None:
        self._pack = msgpack.Packer().pack
        self._room = room  # a short row of a peer could stand for long keys

    def of_row(self, name: str, fields: dict[str, Any], row: list[Any]) -> bytes:
        if type(row) is not list:
            raise TypeError("a row must be an array")
        self._room -= len(name) + len("".join(fields)) + len(fields)
        if self._room < 0:
            raise ValueError("the rows would be too long with their keys")
        content = {
            key: value if shape is None else self._of(shape, value)
            for (key, shape), value in zip(fields.items(), row, strict=True)
            if value is not None or key != OPTIONAL
        }
        data: bytes = self._pack([name, content])
        return data

    def _of(self, shape: list[Any], value: Any) -> Any:
        """Return a value that may hold rows, with keys."""
        if len(shape) != 1:
            name, fields = shape
            if type(value) is list:
                return msgpack.ExtType(INSTANCE, self.of_row(name, fields, value))
        elif type(value) is list:
            return [self._of(shape[0], item) for item in value]
        elif type(value) is dict:
            return {key: self._of(shape[0], item) for key, item in value.items()}
        elif type(value) is msgpack.ExtType and value.code == TUPLE:
            items = self._of(shape, _unpack(value.data))
            return msgpack.ExtType(TUPLE, self._pack(items))
        return value  # another member of a union, such as None
