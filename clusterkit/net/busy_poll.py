"""Busy polling: keeps the event loop awake while reads follow each other closely.

To sleep and be woken adds to the time of each call, above all on a virtual machine.
While a task is ready to run, trio polls its sockets instead of sleeping. `BusyPoll` runs
such a task. It reads nothing itself, and other tasks run in each pass of the loop.

Polling pauses for one of three reasons:

- Messages are sparse. Each pass costs one credit, and each read in time earns some.
- Its thread is often kept waiting, so other processes need the processor.
- Another thread is at work. That one would starve: a polling thread releases the GIL in
  each pass, but takes it back before the other has woken.
"""

from __future__ import annotations

from time import perf_counter, process_time, thread_time
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

MAX_PASSES: Final = 64
"""Passes of the event loop without a read after which it may sleep."""

READ_CREDIT: Final = 32
"""Credit for a read that comes in time: about what a sleep costs both nodes."""

TRIAL_CREDIT: Final = 2 * MAX_PASSES
"""Credit with which polling tries again after it has used up all."""

TRIAL_EVERY: Final = 512
"""Reads without credit before such a trial. Each contended trial doubles them."""

MAX_TRIAL_EVERY: Final = 32 * TRIAL_EVERY

MAX_CREDIT: Final = 16 * MAX_PASSES
"""Lets polling outlast a few delays, and bounds the waste when the traffic changes."""

WAIT_SHARE: Final = 0.125
"""Seconds that the polling thread may be kept waiting for each second that it runs."""

MAX_SLACK: Final = 0.02
"""Seconds of that allowance that it may save up."""

THREAD_PAUSE: Final = 16
"""Reads without polling after another thread has run."""

CLOCK_NOISE: Final = 5e-6
"""Seconds of CPU time up to which other threads count as idle."""

CHECK_EVERY: Final = 16
"""Passes between two checks of the clocks."""


class BusyPoll:
    """Decides after each read of a node whether its event loop stays awake.

    Args:
        spawn: Starts a task that ends with the node.
    """

    def __init__(self, spawn: Callable[[Callable[[], Awaitable[None]]], None]) -> None:
        self._spawn = spawn
        self._credit = TRIAL_CREDIT
        self._slack = self._others_time = 0.0
        self._pause = self._trial_every = TRIAL_EVERY  # in reads
        self._is_polling = self._has_read = False

    def __repr__(self) -> str:
        return f"<BusyPoll credit={self._credit} polling={self._is_polling}>"

    def note_read(self) -> None:
        """Note that bytes have arrived from a peer."""
        if self._is_polling:
            self._has_read = True
        elif self._pause:
            self._pause -= 1
        elif self._have_others_run():
            self._pause = THREAD_PAUSE
        else:
            self._is_polling = True
            self._spawn(self._poll)

    async def _poll(self) -> None:
        passes, wall, cpu = 0, perf_counter(), thread_time()
        while passes < MAX_PASSES and not self._pause:
            for _ in range(CHECK_EVERY):
                await trio.lowlevel.checkpoint()
                passes += 1
                if self._has_read:
                    self._has_read, passes = False, 0
                    self._credit += READ_CREDIT
            self._credit = min(self._credit - CHECK_EVERY, MAX_CREDIT)
            elapsed, ran = perf_counter() - wall, thread_time() - cpu
            wall, cpu = wall + elapsed, cpu + ran
            self._note_time(ran, waited=elapsed - ran)
            if self._credit <= 0:
                self._credit, self._pause = TRIAL_CREDIT, self._trial_every
            elif self._have_others_run():
                self._pause = THREAD_PAUSE
        self._is_polling = False

    def _have_others_run(self) -> bool:
        """Return whether another thread of this process has run since the last check."""
        before, self._others_time = self._others_time, process_time() - thread_time()
        return self._others_time - before > CLOCK_NOISE

    def _note_time(self, ran: float, waited: float) -> None:
        """Stop polling, each time for longer, if the thread has had to wait too much."""
        self._slack += WAIT_SHARE * ran - waited
        if self._slack >= MAX_SLACK:
            self._slack = MAX_SLACK
            self._trial_every = TRIAL_EVERY
        elif self._slack < 0:
            self._credit, self._slack = 0, 0.0
            self._trial_every = min(2 * self._trial_every, MAX_TRIAL_EVERY)
