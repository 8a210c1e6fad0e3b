"""Waiting for what comes sooner or later, in virtual time or in real time."""

from __future__ import annotations

import trio

TIMEOUT = 30.0
"""Seconds that a test waits for another process."""


async def until(condition, seconds=60.0):
    """Look again and again until `condition()` is true; return what it is."""
    with trio.fail_after(seconds):
        while not (found := condition()):
            await trio.sleep(0.005)
    return found


async def eventually(condition, seconds=60.0):
    """Wait as `until` does, but look less often, the longer the wait has lasted."""
    began = trio.current_time()
    with trio.fail_after(seconds):
        while not (found := condition()):
            await trio.sleep(0.01 + min((trio.current_time() - began) / 10, 0.5))
    return found
