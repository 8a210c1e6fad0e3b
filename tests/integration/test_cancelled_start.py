"""A node whose start is cancelled ends, whatever step the start has reached."""

from __future__ import annotations

from itertools import count

import trio

from .nodes import running


class CancelAt(trio.abc.Instrument):
    """Cancels a scope after a number of steps of any task."""

    def __init__(self, steps, scope):
        self.steps = steps
        self.scope = scope

    def after_task_step(self, task):
        self.steps -= 1
        if self.steps == 0:
            self.scope.cancel()


async def starts_before(steps):
    """Start a node and cancel that after some steps; return whether it had started."""
    scope, has_started = trio.CancelScope(), False
    instrument = CancelAt(steps, scope)
    trio.lowlevel.add_instrument(instrument)
    try:
        with scope:
            async with running("a"):
                has_started = True
    finally:
        trio.lowlevel.remove_instrument(instrument)
    return has_started


async def test_a_start_can_be_cancelled_at_each_step():
    for steps in count(1):
        if await starts_before(steps):
            break
    assert steps > 10
