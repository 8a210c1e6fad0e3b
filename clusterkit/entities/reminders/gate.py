"""`Gate`: limits the deliveries at a time, without letting those that hang stop all."""

from __future__ import annotations

from collections import deque
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

STALL: Final = 3.0
"""Seconds without a free place after which one more delivery may begin."""


class _Turn:
    __slots__ = ("begun", "ended")

    def __init__(self) -> None:
        self.begun = trio.Event()
        self.ended = trio.Event()


class Gate:
    """Lets tasks in by rank, and within a rank in order.

    Args:
        limit: How many may be inside. It may be changed, and may have a fraction.
    """

    def __init__(self, limit: float) -> None:
        self.limit = limit
        self._inside = 0
        self._waiting: dict[int, deque[_Turn]] = {}
        self._admitted_at = 0.0
        self._idle = trio.lowlevel.ParkingLot()

    def __repr__(self) -> str:
        return f"<Gate {self._inside} of {self.limit:g}>"

    @asynccontextmanager
    async def place(self, rank: int = 0) -> AsyncIterator[None]:
        """Wait for a place, and hold it in the block. The lowest rank goes first.

        Cancellation:
            Leaves the gate unusable; its tasks end only with the node.
        """
        turn = _Turn()
        self._waiting.setdefault(rank, deque()).append(turn)
        self._admit()
        if self._waiting:
            self._idle.unpark()
        await turn.begun.wait()
        try:
            yield
        finally:
            self._inside -= 1
            turn.ended.set()
            self._admit()

    async def run(self) -> None:
        """While no place gets free, let further tasks in one by one; until cancelled.

        The newest goes first: those that came with the ones that hang may hang, too.
        """
        while True:
            if not self._waiting:
                await self._idle.park()
            elif trio.current_time() < self._admitted_at + STALL:
                await trio.sleep_until(self._admitted_at + STALL)
            else:
                with trio.move_on_after(STALL):
                    await self._let_in(is_newest=True).ended.wait()

    def _admit(self) -> None:
        while self._waiting and self._inside + 1 <= self.limit:
            self._let_in(is_newest=False)
            self._admitted_at = trio.current_time()

    def _let_in(self, *, is_newest: bool) -> _Turn:
        rank = min(self._waiting)
        turns = self._waiting[rank]
        turn = turns.pop() if is_newest else turns.popleft()
        if not turns:
            del self._waiting[rank]
        self._inside += 1
        turn.begun.set()
        return turn
