"""Gives the rows in a record their keys; `values/packed/keyless.py` describes rows.

Rows are only in records that go straight into an outbox, and never inside another
extension value or in a record that is sent in pieces. So a session can find them all, and
converts them for a peer that does not read them. Whatever is stored or passed on as bytes
has keys. A record loses its rows before it enters the outbox of a peer that is not known
to take them, so that limits count the bytes that are sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.values.packed.extensions import INSTANCE, ROWS
from clusterkit.values.packed.keyless import with_keys
from clusterkit.wire.bulk import MAX_WHOLE
from clusterkit.wire.messages import CALL, CAST, REPLY

if TYPE_CHECKING:
    from clusterkit.wire.outbox_entry import RawEntry

MIN_LIMIT: Final = 2 * MAX_WHOLE
"""Lowest `max_message` of a peer that gets rows. No record with rows is longer with keys, not
even a cast of a burst, whose arguments are packed one by one."""

MAX_CONVERTED: Final = 4 * MAX_WHOLE
"""Most bytes of rows that a codec converts in one frame or large record: those of a full
frame. A large record of a peer could otherwise stand for gigabytes."""

_KINDS: Final = frozenset({CALL, CAST, REPLY})
_START: Final = bytes((ROWS, 0x93))  # the code, and the header of an array of three


def without_rows(record: bytes) -> bytes:
    """Return an encoded record with keys in place of its rows, if it has any."""
    if len(record) > MAX_WHOLE or _START not in record:
        return record
    try:
        items = msgpack.unpackb(
            record, strict_map_key=False, ext_hook=_extension_with_keys
        )
        keyed: bytes = msgpack.packb(items)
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
        return msgpack.ExtType(INSTANCE, with_keys(data))
    return msgpack.ExtType(code, data)
