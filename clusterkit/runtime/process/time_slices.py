"""`TimeSlices`: divides one budget of time among all busy actors of a trio run.

One pass of trio's scheduler runs every ready task, and cannot be interrupted. In guest mode
the host loop waits for the whole pass, which takes one time slice for each busy actor.
"""

from __future__ import annotations

from typing import Final

import trio

PASS_SECONDS: Final = 0.001
"""Seconds that all busy actors share in one pass."""

SHORTEST_SLICE: Final = 25e-6
"""Seconds of the shortest slice. Below that, task switches take over a tenth of the time."""


class TimeSlices:
    """Shortens the time slice of each actor as more actors are busy.

    Attributes:
        seconds: The present length of a time slice.
    """

    __slots__ = ("_busy", "seconds")

    def __init__(self) -> None:
        self._busy = 1  # the actor that runs, and those that wait for their next slice
        self.seconds = PASS_SECONDS

    def __repr__(self) -> str:
        return f"<TimeSlices of {self.seconds:g} s>"

    async def give_way(self) -> None:
        """Let other tasks run, for an actor that has more messages."""
        self._count(1)
        try:
            await trio.lowlevel.checkpoint()
        finally:
            self._count(-1)

    def _count(self, change: int) -> None:
        self._busy += change
        self.seconds = max(PASS_SECONDS / self._busy, SHORTEST_SLICE)


TIME_SLICES: Final = trio.lowlevel.RunVar[TimeSlices | None]("time slices", None)
"""Set if trio runs in guest mode. Otherwise all time slices have the same length."""
