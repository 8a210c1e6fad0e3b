"""Sends a second request to stop. A program ignores one that comes within a moment."""

from __future__ import annotations

from contextlib import suppress
from subprocess import TimeoutExpired

import trio

PAUSE = 0.05


def insist(popen, number):
    """Send a signal again and again, until a `Popen` has ended."""
    while popen.poll() is None:
        popen.send_signal(number)
        with suppress(TimeoutExpired):
            popen.wait(PAUSE)


async def insist_on_trio(process, number):
    """Do the same for a `trio.Process`."""
    while process.returncode is None:
        process.send_signal(number)
        with trio.move_on_after(PAUSE):
            await process.wait()
