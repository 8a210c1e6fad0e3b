"""Reads a file or standard input for `entity`, and unpacks it if it is gzip."""

from __future__ import annotations

import os
import zlib
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.cli.descriptors import STDIN, read_some
from clusterkit.errors import ClusterError
from clusterkit.text.paths import full_path

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Iterator

GZIP: Final = 16 + zlib.MAX_WBITS
"""The `wbits` that make zlib read and write gzip."""

_PIECE: Final = 65_536
_GZIP_MARK: Final = b"\x1f\x8b"
_OTHER_MARKS: Final = {
    b"PK\x03\x04": "zip",
    b"BZh": "bzip2",
    b"\xfd7zX": "xz",
    b"\x28\xb5\x2f\xfd": "zstd",
}
_MARK_BYTES: Final = 4


class _Unreadable(Exception):
    """Compressed data cannot be unpacked."""


class _Unpacker:
    """Unpacks gzip in pieces of a limited size. Data that is not compressed passes through."""

    def __init__(self, start: bytes) -> None:
        for mark, name in _OTHER_MARKS.items():
            if start.startswith(mark):
                raise _Unreadable(f"it is compressed with {name}; unpack it")
        self._gzip = zlib.decompressobj(GZIP) if start.startswith(_GZIP_MARK) else None

    def feed(self, data: bytes) -> Iterator[bytes]:
        if self._gzip is None:
            yield data
            return
        while data:
            if self._gzip.eof:  # `cat` and `gzip >>` join several
                self._gzip = zlib.decompressobj(GZIP)
            try:
                piece = self._gzip.decompress(data, _PIECE)
            except zlib.error as error:
                raise _Unreadable("its gzip data is damaged") from error
            data = self._gzip.unused_data or self._gzip.unconsumed_tail
            if piece:
                yield piece

    def end(self) -> None:
        if self._gzip is not None and not self._gzip.eof:
            raise _Unreadable("its gzip data ends too early")


async def read_pieces(
    file: str, error_class: type[ClusterError] = ClusterError
) -> AsyncGenerator[bytes, None]:
    """Yield the content of a file, or of standard input for `-`. Only the last piece is empty.

    Args:
        file: The path as it was typed.
        error_class: What it raises if the file cannot be read or unpacked.
    """
    descriptor, data = STDIN, b""
    failure = f"cannot read {'standard input' if file == '-' else file}"
    try:
        if file != "-":
            descriptor = await trio.to_thread.run_sync(
                os.open, full_path(file), os.O_RDONLY, abandon_on_cancel=True
            )
        while len(data) < _MARK_BYTES and (more := await read_some(descriptor)):
            data += more
        unpacker = _Unpacker(data)
        while data:
            for piece in unpacker.feed(data):
                yield piece
            data = await read_some(descriptor)
        unpacker.end()
        yield b""
    except OSError as error:
        raise error_class(f"{failure}: {error.strerror}") from error
    except _Unreadable as error:
        raise error_class(f"{failure}: {error}") from error
    finally:
        if descriptor != STDIN:
            os.close(descriptor)
