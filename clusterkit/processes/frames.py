"""Frames on the sockets between a process and its child: a length, and then so many bytes."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import socket

LENGTH: Final = struct.Struct("!Q")


def framed(data: bytes) -> bytes:
    """Return the data behind its length."""
    return LENGTH.pack(len(data)) + data


def read_frame(source: socket.socket) -> bytearray:
    """Block until a frame has arrived; raise `EOFError` if the other end has closed."""
    return _read(source, *LENGTH.unpack(_read(source, LENGTH.size)))


def _read(source: socket.socket, length: int) -> bytearray:
    rest = memoryview(data := bytearray(length))
    while rest:
        if not (count := source.recv_into(rest)):
            raise EOFError
        rest = rest[count:]
    return data
