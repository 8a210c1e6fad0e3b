"""Encoding for values that are stored, or that move with their entity.

They differ from messages, because nobody can send them again: classes have the name
that `register` was given, and a constructor cannot refuse a value of the right type.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgpack

from clusterkit.errors import EncodeError
from clusterkit.values.validation import Undecodable
from clusterkit.wire.stream_values import decode_value, encode_value

if TYPE_CHECKING:
    from clusterkit.values.classes.class_codecs import StoredContext
    from clusterkit.wire.codec import Codec


def encode_stored(codec: Codec, value: Any, context: StoredContext) -> bytes:
    """Return the bytes of a value, and add to `context`; see `encode_value`."""
    outer, codec.reader.stored = codec.reader.stored, context
    try:
        data = encode_value(codec, value)
        # The check of the depth has skipped subclasses, so read the value back.
        back = decode_value(codec, data) if context.made_plain else None
    finally:
        codec.reader.stored = outer
    if isinstance(back, Undecodable):
        raise EncodeError(f"cannot store the value: {back.reason}")
    return data


def decode_stored(codec: Codec, data: bytes, context: StoredContext) -> Any:
    """Return a value or an `Undecodable`, and add to `context`; see `decode_value`."""
    outer, codec.reader.stored = codec.reader.stored, context
    try:
        return decode_value(codec, data)
    finally:
        codec.reader.stored = outer


def encoded_parts(data: bytes) -> Any:
    """Return a stored value without building the instances in it; None for other data."""
    try:
        return msgpack.unpackb(data, strict_map_key=False)
    except (ValueError, TypeError, msgpack.UnpackException):
        return None


def encoded_entries(data: bytes) -> dict[Any, Any] | None:
    """Do the same for a map. Encoding an entry gives its bytes again."""
    return entries if type(entries := encoded_parts(data)) is dict else None


def encoded_items(data: bytes, first: int, count: int) -> bytes:
    """Return the bytes of some consecutive items of a stored array; b"" for other data."""
    unpacker, ends = msgpack.Unpacker(max_buffer_size=len(data)), []
    unpacker.feed(data)
    try:
        unpacker.read_array_header()
        for _ in range(first + count):
            ends.append(unpacker.tell())
            unpacker.skip()
    except (ValueError, msgpack.UnpackException):
        return b""
    return data[ends[first] : unpacker.tell()]


def first_item(data: bytes) -> Any:
    """Return the first item of a stored array, even a truncated one; None for other data."""
    unpacker = msgpack.Unpacker(max_buffer_size=0)
    unpacker.feed(data)
    try:
        return unpacker.unpack() if unpacker.read_array_header() else None
    except (ValueError, TypeError, msgpack.UnpackException):
        return None
