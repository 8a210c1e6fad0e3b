"""Rows: the form of nested instances that has no keys, and the way back to the usual form.

A *row* is an instance as an array of its values. The outermost instance carries a *shape*,
which has the names of all classes and fields. So `with_keys` needs no class, and gives
exactly the usual bytes. Whoever has other classes than the sender reads those bytes.

Rows are only in records that go straight into an outbox, and never inside another
extension value or in a record that is sent in pieces. So a session can find them all, and
converts them for a peer that does not read them. Whatever is stored or passed on as bytes
has keys. A record loses its rows before it enters the outbox of a peer that is not known
to take them, so that limits count the bytes that are sent.

docs/internals/wire-protocol.md describes the form in section 9.5.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.messages import CALL, CAST, REPLY
from clusterkit.wire.values.class_codecs import OPTIONAL
from clusterkit.wire.values.extensions import RECORD, ROWS, TUPLE

if TYPE_CHECKING:
    from clusterkit.wire.outbox_entry import RawEntry

MAX_WITH_KEYS: Final = MAX_WHOLE // 2
"""Most bytes that a record with rows would have with keys. It is then sent whole in either
form, even if it gets its address and the header of a durable call later."""

MIN_LIMIT: Final = 2 * MAX_WHOLE
"""Lowest `max_message` of a peer that gets rows. No record with rows is longer with keys, not
even a cast of a burst, whose arguments are packed one by one."""

MAX_CONVERTED: Final = 4 * MAX_WHOLE
"""Most bytes of rows that a codec converts in one frame or large record: those of a full
frame. A large record of a peer could otherwise stand for gigabytes."""

_KINDS: Final = frozenset({CALL, CAST, REPLY})
_START: Final = bytes((ROWS, 0x93))  # the code, and the header of an array of three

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
    return _Expansion(MAX_WHOLE - len(data)).of_row(name, fields, row)


def without_rows(record: bytes) -> bytes:
    """Return an encoded record with keys in place of its rows, if it has any."""
    if len(record) > MAX_WHOLE or _START not in record:
        return record
    try:
        keyed: bytes = msgpack.packb(_unpack(record, ext_hook=_extension_with_keys))
    except Exception:  # noqa: BLE001 - a peer may return any bytes as a cast
        return record  # its receiver reports what is wrong
    return keyed


def entry_with_keys(entry: RawEntry) -> RawEntry:
    """Return an entry of an outbox without rows."""
    data, kind, about = entry
    if kind not in _KINDS or not isinstance(data, bytes):
        return entry
    return without_rows(data), kind, about


def _extension_with_keys(code: int, data: bytes) -> Any:
    if code == ROWS:
        return msgpack.ExtType(RECORD, with_keys(data))
    return msgpack.ExtType(code, data)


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
                return msgpack.ExtType(RECORD, self.of_row(name, fields, value))
        elif type(value) is list:
            return [self._of(shape[0], item) for item in value]
        elif type(value) is dict:
            return {key: self._of(shape[0], item) for key, item in value.items()}
        elif type(value) is msgpack.ExtType and value.code == TUPLE:
            items = self._of(shape, _unpack(value.data))
            return msgpack.ExtType(TUPLE, self._pack(items))
        return value  # another member of a union, such as None
