"""Reads standard input, or another file descriptor, without blocking the event loop."""

from __future__ import annotations

import os
from typing import Final

import trio

STDIN: Final = 0
_READ_BYTES = 65_536


async def read_some(descriptor: int) -> bytes:
    """Return the next bytes from a file descriptor; none at its end."""
    # In a thread, as the event loop cannot wait for every kind of input: epoll refuses
    # files, and the kqueue of macOS does not report their end.
    while True:
        try:
            return await trio.to_thread.run_sync(
                os.read, descriptor, _READ_BYTES, abandon_on_cancel=True
            )
        except BlockingIOError:  # another process has made it non-blocking
            await trio.lowlevel.wait_readable(descriptor)
