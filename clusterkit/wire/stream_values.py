"""Encoding for streams: the Open record, and single messages.

A message of a stream is encoded before it is put into its Chunk. So both ends know its
size, which counts against the credit. If the receiver cannot build it, only the read of
this message fails, and not the frame.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.errors import ProtocolError
from clusterkit.values.mutable import LEAVES
from clusterkit.values.packed.headers import array_header
from clusterkit.values.validation import (
    MAX_DEPTH,
    Undecodable,
    holds_undecodable,
    too_deep,
)
from clusterkit.wire import messages as m
from clusterkit.wire.frame import MAX_FRAME

if TYPE_CHECKING:
    from clusterkit.wire.codec import Codec
    from clusterkit.wire.messages import Record

CHUNK_ROOM: Final = 32
"""An upper limit for the bytes that a Chunk has beside its data."""

_CALL_PREFIX: Final = 2  # bytes: the length of the array and the kind
_BEFORE_DATA: Final = 1 + m.DATA  # bytes of a Chunk whose numbers are small


def encode_open(codec: Codec, record: Record, limit: int = MAX_FRAME) -> bytes:
    """Return the bytes of an Open: those of a Call, with another kind and a window.

    Args:
        codec: The node's codec.
        record: The Open.
        limit: The peer's `max_message`; the window does not count.

    Raises:
        EncodeError: A value cannot be sent. The message names its path.
        MessageTooLarge: The result is over the limit.
    """
    metadata = b"".join([encode_value(codec, more) for more in record[m.WINDOW + 1 :]])
    room = limit - CHUNK_ROOM - len(metadata)
    as_call = codec.encode([m.CALL, *record[1 : m.WINDOW]], room)
    head = array_header(len(record)) + bytes([m.OPEN])
    window: bytes = msgpack.packb(record[m.WINDOW])
    return head + as_call[_CALL_PREFIX:] + window + metadata


def encode_value(codec: Codec, value: Any) -> bytes:
    """Return the bytes of a single value.

    Raises:
        EncodeError: The value cannot be sent. The message names its path.
        MessageTooLarge: It is larger than this node's `max_message`.
    """
    return codec.encode([m.CHUNK, 0, 0, 0, value])[_BEFORE_DATA:]


def decode_value(codec: Codec, data: bytes) -> Any:
    """Return the value that `encode_value` encoded, or an `Undecodable`.

    Invalid data does not raise, because it is not the reader's fault.
    """
    body = array_header(1) + data
    try:
        values = codec.decode(body)
    except ProtocolError as error:
        return Undecodable(str(error))
    finally:
        is_suspect = codec.take_undecodable()
    if type(values[0]) in LEAVES:
        return values[0]
    if not codec.is_shallow(body) and too_deep(values):
        return Undecodable(f"nested deeper than {MAX_DEPTH}")
    return (is_suspect and holds_undecodable(values)) or values[0]
