"""The shortcut `native_validation`: native code checks the keys and depth of a value.

`validation.py` has the rules for keys and depth. It walks a value in Python, and refuses
what breaks them. This module only recognises common values that are valid. If it is
unsure, the value is walked.

ormsgpack packs the same bytes as msgpack, and fails on any key that is not a plain
`str`. Three things must not be left to it:

- Calling Python code. It discards what its hook raises, also a `KeyboardInterrupt`, and
  it crashes the process if a list shrinks meanwhile, as another thread may cause.
- Its own types `Ext` and `Fragment`, whose bytes it copies unchecked. No option turns that
  off, so values are walked while the program refers to one of them or has an instance.
- Unpacking. It accepts damaged data that msgpack refuses.

The depth of a value is at most the number of its bytes that could begin an array or a
map. If there are too many, this module fills most of msgpack's stack and lets it skip the
data, which fails for a deep value. That stack is not documented, so it is tested at import.

ormsgpack also packs the rows that a compiled codec has checked, if they are plain.

Without this shortcut, a nested dict of 1 kB takes 2.8 times the CPU time to encode, and
1.5 times to decode.
"""

from __future__ import annotations

from sys import getrefcount
from typing import Any, Final

import msgpack

try:
    import ormsgpack
    from ormsgpack import (
        OPT_PASSTHROUGH_DATACLASS,
        OPT_PASSTHROUGH_DATETIME,
        OPT_PASSTHROUGH_ENUM,
        OPT_PASSTHROUGH_SUBCLASS,
        OPT_PASSTHROUGH_TUPLE,
        OPT_PASSTHROUGH_UUID,
        packb,
    )
except ImportError:  # it is a dependency only where it has wheels
    HAS_ORMSGPACK = False
else:
    HAS_ORMSGPACK = True
    _EXT: Final = ormsgpack.Ext
    _FRAGMENT: Final = ormsgpack.Fragment
    _UNUSED: Final = getrefcount(_EXT) + getrefcount(_FRAGMENT)
    _ONLY_PLAIN: Final = (
        OPT_PASSTHROUGH_DATACLASS
        | OPT_PASSTHROUGH_DATETIME
        | OPT_PASSTHROUGH_ENUM
        | OPT_PASSTHROUGH_SUBCLASS
        | OPT_PASSTHROUGH_TUPLE
        | OPT_PASSTHROUGH_UUID
    )

_HEADERS: Final = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))
"""The bytes that may begin an array or a map."""

_ONE_FOR_HEADERS: Final = bytes(byte in _HEADERS for byte in range(256))

_MAX_WALKED: Final = 512
"""Longest data for which the walk is faster than `_fits_stack`, in bytes."""

_MAX_COUNTED: Final = 2048
"""Longest data whose headers are counted, in bytes. Beyond it, `_fits_stack` is faster."""

_STACK: Final = 1024
"""Levels that msgpack's native unpacker can hold."""


def check_and_pack(value: Any, depth_left: int) -> tuple[bytes | None, int]:
    """Check a value except for its extension values, and pack it if it has none.

    Returns:
        Its bytes, or None if it was not packed; and a depth that is safe for its extension
        values. That depth is 0 if the value has to be walked in Python.
    """
    # Each instance holds a reference to its class.
    if getrefcount(_EXT) + getrefcount(_FRAGMENT) > _UNUSED:
        return None, 0
    others: list[Any] = []
    try:
        data = packb(value, others.append, _ONLY_PLAIN)
    except TypeError:
        return None, 0
    if not others:
        is_shallow = len(data) <= depth_left or most_levels(data, depth_left)
        return (data, depth_left) if is_shallow else (None, 0)
    levels = most_levels(data, depth_left // 2)
    # One more is for a set, whose items are packed one by one.
    return None, depth_left - levels - 1 if levels else 0


def pack_plain(value: Any) -> bytes | None:
    """Return the bytes of a checked value; None if it is left to msgpack, which is slower."""
    if getrefcount(_EXT) + getrefcount(_FRAGMENT) > _UNUSED:
        return None
    try:
        return packb(value, None, _ONLY_PLAIN)
    except TypeError:  # such as an extension value, or a key that is no text
        return None


def most_levels(data: Any, limit: int) -> int:
    """Return a number from 1 to `limit` that the depth of a value does not exceed.

    Args:
        data: One valid msgpack value, in any buffer. Extension values count as leaves.
        limit: The largest depth of interest.

    Returns:
        0 if the value may be deeper.
    """
    if len(data) <= _MAX_COUNTED:
        # Each level has a header. Such bytes in text and numbers only raise the count.
        headers = bytes(data).translate(_ONE_FOR_HEADERS).count(1) or 1
        if headers <= limit:
            return headers
        if len(data) <= _MAX_WALKED:
            return 0
    return limit if _HAS_STACK and _fits_stack(data, limit) else 0


def _fits_stack(data: Any, levels: int) -> bool:
    """Return whether msgpack can skip a value with only `levels` of its stack left."""
    arrays = b"\x91" * (_STACK - levels)
    size = len(arrays) + len(data)
    unpacker = msgpack.Unpacker(read_size=size, max_buffer_size=size)
    unpacker.feed(arrays)
    unpacker.feed(data)
    try:
        unpacker.skip()
    except (ValueError, msgpack.UnpackException):
        return False
    return True


# msgpack does not document its stack, and its build in pure Python has none.
_HAS_STACK: Final = all(
    _fits_stack(data, 2) and not _fits_stack(data, 1)
    for data in (b"\x91\x90", b"\x91\x80", b"\x91\x91\x00", b"\x81\x00\x81\x00\x00")
)
