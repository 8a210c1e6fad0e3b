"""Sends a second request to stop. A program ignores one that comes within a moment."""

from __future__ import annotations

from contextlib import suppress
from subprocess import TimeoutExpired

import trio

from clusterkit.node.early_signals import REPEAT_TIME

PAUSES = (REPEAT_TIME + 0.15, 4, 8, 16)
"""Seconds before each signal. One is enough, unless a busy machine has stretched the
moment. The next leaves time to exit: it would kill a process whose handlers are gone."""


def insist(popen, number):
    """Send a signal after the moment, and again if a `Popen` does not end."""
    for pause in PAUSES:
        with suppress(TimeoutExpired):
            popen.wait(pause)
            return
        popen.send_signal(number)


async def insist_on_trio(process, number):
    """Do the same for a `trio.Process`."""
    for pause in PAUSES:
        with trio.move_on_after(pause):
            await process.wait()
            return
        process.send_signal(number)
