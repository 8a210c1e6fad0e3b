"""Busy polling: keeps the event loop awake while reads follow each other closely.

To sleep and be woken can take longer than a whole call, above all on a virtual machine.
While a task is ready to run, trio polls its sockets instead of sleeping. `BusyPoll` runs
such a task. It reads nothing itself, and other tasks run in each pass of the loop.

Polling has to pay for itself. Each pass costs one credit, and each read that comes in time
earns some. So it stops if messages are sparse, or if the peer needs this very processor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

MAX_PASSES: Final = 64
"""Passes of the event loop without a read after which it may sleep."""

WAKE_UP: Final = 32
"""Credit for a read that comes in time: about what a sleep costs both nodes."""

TRIAL: Final = 2 * MAX_PASSES
TRIAL_EVERY: Final = 512
"""When the credit is used up, polling gets so much again after so many reads."""

MAX_CREDIT: Final = 16 * MAX_PASSES
"""Lets polling outlast a few delays, and bounds the waste when the traffic changes."""


class BusyPoll:
    """Decides after each read of a node whether its event loop stays awake.

    Args:
        spawn: Starts a task that ends with the node.
    """

    def __init__(self, spawn: Callable[[Callable[[], Awaitable[None]]], None]) -> None:
        self._spawn = spawn
        self._credit = 0
        self._until_trial = TRIAL_EVERY
        self._is_polling = self._has_read = False

    def __repr__(self) -> str:
        return f"<BusyPoll credit={self._credit} polling={self._is_polling}>"

    def note_read(self) -> None:
        """Note that bytes have arrived from a peer."""
        if self._is_polling:
            self._has_read = True
        elif self._credit > 0:
            self._is_polling = True
            self._spawn(self._poll)
        else:
            self._until_trial -= 1
            if not self._until_trial:
                self._credit, self._until_trial = TRIAL, TRIAL_EVERY

    async def _poll(self) -> None:
        passes = 0
        while passes < MAX_PASSES and self._credit > 0:
            await trio.lowlevel.checkpoint()
            passes += 1
            self._credit -= 1
            if self._has_read:
                self._has_read, passes = False, 0
                self._credit = min(self._credit + WAKE_UP, MAX_CREDIT)
        self._is_polling = False
