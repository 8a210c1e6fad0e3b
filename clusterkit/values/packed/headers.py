"""The headers of msgpack, for bytes that are joined from parts; and its plain values."""

from __future__ import annotations

from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

import msgpack

if TYPE_CHECKING:
    from collections.abc import Callable

pack: Final[Callable[[object], bytes]] = (
    msgpack.packb
    if isinstance(msgpack.Packer.pack, FunctionType)
    else msgpack.Packer().pack
)
"""Encodes values of msgpack's own types, in any thread. The native `packb` would allocate
256 KiB each time, even to answer a stranger. But threads cannot share a packer in Python."""

unpack: Final[Callable[[bytes], Any]] = partial(msgpack.unpackb, strict_map_key=False)
"""Decodes what `pack` has encoded; not for the bytes of a peer."""

_SHORT_ARRAYS: Final = [bytes([0x90 | count]) for count in range(16)]


def array_header(count: int) -> bytes:
    """Return the msgpack header of an array of `count` items."""
    if count < 16:
        return _SHORT_ARRAYS[count]
    if count < 65_536:
        return b"\xdc" + count.to_bytes(2, "big")
    return b"\xdd" + count.to_bytes(4, "big")


def bin_header(size: int) -> bytes:
    """Return the msgpack header for `size` bytes of binary data, in its long form."""
    return b"\xc6" + size.to_bytes(4, "big")
