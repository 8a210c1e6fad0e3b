"""Waiting for what takes many virtual seconds."""

import trio


async def eventually(condition, seconds=60.0):
    """Wait as `until` does, but look less often, the longer the wait has lasted."""
    began = trio.current_time()
    with trio.fail_after(seconds):
        while not (found := condition()):
            await trio.sleep(0.01 + min((trio.current_time() - began) / 10, 0.5))
    return found
