"""`SharedTurns`: one budget of time for all busy actors of a trio run.

A pass of trio runs each task that is ready, and cannot be cut. If trio is the guest of
another loop, that loop waits for the whole pass: for as many turns as actors are busy.
"""

from __future__ import annotations

from typing import Final

import trio

PASS_SECONDS: Final = 0.001
"""What the busy actors share."""

SHORTEST_TURN: Final = 25e-6
"""Seconds below which the switches would take more than a tenth of the time."""


class SharedTurns:
    """Makes the turns of actors shorter the more of them are busy.

    Attributes:
        seconds: How long a turn may be now.
    """

    __slots__ = ("_busy", "seconds")

    def __init__(self) -> None:
        self._busy = 1  # the actor that runs, and those that wait for their next turn
        self.seconds = PASS_SECONDS

    def __repr__(self) -> str:
        return f"<SharedTurns of {self.seconds:g} s>"

    async def give_way(self) -> None:
        """Let other tasks run, for an actor that has more messages."""
        self._count(1)
        try:
            await trio.lowlevel.checkpoint()
        finally:
            self._count(-1)

    def _count(self, change: int) -> None:
        self._busy += change
        self.seconds = max(PASS_SECONDS / self._busy, SHORTEST_TURN)


SHARED_TURNS: Final = trio.lowlevel.RunVar[SharedTurns | None]("shared turns", None)
"""Set in a run that is a guest. Elsewhere each turn has the same length."""
