"""The shortcut `compiled_codec`: generated code packs and unpacks the instances of a class.

A class has a compiled codec if building it only assigns its fields, and if their
annotations say what they hold (`codec_compiler.py`). A value with exactly these types has
valid keys and a known depth. So one pass checks and converts it, with all instances inside.

A compiled codec gives the same bytes as `Codec`, and has no side effects. So it may decline
a value at any point, for any reason. `Codec` then starts again, and reports any error.
A class with instances inside has a second compiled codec, which packs rows (`rows.py`).

Without this shortcut, a call with 11 dataclasses or models each way takes 1.6 times the
CPU time (`tests/bench/service.py . .+no_compiled_codec`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgpack

from clusterkit.values.classes import registration
from clusterkit.values.packed.extensions import INSTANCE
from clusterkit.values.packed.keyless import MAX_WITH_KEYS, TooLongForRows

if TYPE_CHECKING:
    from clusterkit.values.packed.compiled_codec import CompiledCodec, Pack
    from clusterkit.values.packed.keyless import RowPacker

PAUSE: Final = 32
"""How many instances of a class skip the shortcut after one was declined. A declined value
wastes work, and values of a subclass or of another version seldom come alone."""

MAX_LENGTH: Final = 2**16
"""Longest instance for which the shortcut is faster, in bytes; it copies them once more.
The instances inside a longer one still take the shortcut."""

_FIXSTR: Final = 0xA0
_STR8: Final = 0xD9

_spare: list[Pack] = []  # one for each thread that packs at the same time


class _CacheEntry:
    """The compiled codecs of a class, if any, and how many instances still skip them."""

    __slots__ = ("codec", "pause", "rows")

    def __init__(self, codec: CompiledCodec | None, rows: CompiledCodec | None) -> None:
        self.codec, self.rows, self.pause = codec, rows, 0

    def codec_within(self, depth_left: int) -> CompiledCodec | None:
        """Return the codec for the next instance; None if it is paused or nests too deep."""
        if self.pause > 0:
            self.pause -= 1
            return None
        codec = self.codec
        return codec if codec is not None and codec.levels < depth_left else None


_NONE: Final = _CacheEntry(None, None)


def pack_instance(value: Any, depth_left: int, rows: RowPacker | None = None) -> Any:
    """Return the extension value for an instance; None if the shortcut declines.

    Args:
        value: The instance.
        depth_left: It must nest fewer levels deep.
        rows: Allows rows, and packs them.

    Raises:
        TooLongForRows: The record has to be packed again, without rows.
    """
    cls = type(value)
    entry = registration.derived.get(cls) or _of_class(cls)
    codec = entry.codec and entry.codec_within(depth_left)
    if codec is None:
        return None
    if rows is not None and entry.rows is not None:
        try:
            packed = entry.rows.pack(value, rows)
        except Exception:  # noqa: BLE001 - `Codec` tries again, and reports errors
            entry.pause = PAUSE
            return None
        rows.size += len(packed.data)
        if rows.size > MAX_WITH_KEYS:
            raise TooLongForRows
        return packed
    try:
        pack = _spare.pop()
    except IndexError:
        pack = msgpack.Packer(strict_types=True).pack
    try:
        packed = codec.pack(value, pack)
    except Exception:  # noqa: BLE001 - `Codec` tries again, and reports errors
        entry.pause = PAUSE
        return None
    if len(packed.data) > MAX_LENGTH:  # and the packer would keep as much memory
        entry.pause = PAUSE
    else:
        _spare.append(pack)
    return packed


def end_pauses() -> None:
    """Let all classes take the shortcut again. A pause decides whether rows are sent."""
    for entry in [*registration.derived.values()]:
        if type(entry) is _CacheEntry:
            entry.pause = 0


def unpack_instance(data: bytes, depth_left: int, code: int = INSTANCE) -> Any:
    """Return the instance in an extension value's bytes; None if the shortcut declines.

    The instance must nest fewer than `depth_left` levels deep.
    """
    if not 2 < len(data) <= MAX_LENGTH:
        return None
    name = name_in(data)
    entry = registration.derived.get(name) or _of_name(name)
    codec = entry.codec and entry.codec_within(depth_left)
    if code != INSTANCE:
        codec = codec and entry.rows
    if codec is None:
        return None
    try:
        return codec.unpack(slice(code, data))
    except Exception:  # noqa: BLE001 - `Codec` tries again, and reports errors
        entry.pause = PAUSE
        return None


def name_in(data: bytes) -> bytes:
    """Return the name of the class in the bytes of an instance.

    It is only a guess: the compiled codec checks all bytes.
    """
    if data[1] == _STR8:
        return data[3 : 3 + data[2]]
    return data[2 : 2 + data[1] - _FIXSTR]


def _of_class(cls: type) -> _CacheEntry:
    known = registration.derived
    if registration.registered_name(cls) is None:
        return _NONE
    # Imported late: only a program that sends instances needs it.
    from clusterkit.values.packed import codec_compiler  # noqa: PLC0415

    codec = codec_compiler.compile_codec(cls)
    rows = codec_compiler.compile_rows(cls) if codec and codec.levels > 1 else None
    known[cls] = entry = _CacheEntry(codec, rows)
    return entry


def _of_name(name: bytes) -> _CacheEntry:
    known = registration.derived
    try:
        cls = registration.registered_class(name.decode())
    except UnicodeDecodeError:
        return _NONE
    if cls is None:  # not kept: a peer may send any number of names
        return _NONE
    # Unpacking has its own pause, so a peer of another version does not slow down packing.
    of_class = known.get(cls) or _of_class(cls)
    known[name] = entry = _CacheEntry(of_class.codec, of_class.rows)
    return entry
