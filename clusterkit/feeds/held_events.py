"""`HeldEvents`: keeps an actor's events and snapshots back until their turn has succeeded.

They leave in the order in which they were made. So an event that belongs to no turn, such
as one from a task, also waits for those before it.

The turn of a durable entity has succeeded when it is committed, and that of any other actor
when its handler has returned. Only a turn that publishes asks to be told of that, so other
handlers pay nothing.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from clusterkit.core.event_buffer import OVERHEAD

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.runtime.process.process import Process

T = TypeVar("T")


class TurnOutcome:
    """The outcome of a turn that events or a snapshot wait for.

    Attributes:
        turn: An object that identifies the turn, until the outcome is known.
        succeeded: Whether the turn has succeeded, or None while that is unknown.
    """

    __slots__ = ("succeeded", "turn")

    def __init__(self, turn: object = None) -> None:
        self.turn = turn
        self.succeeded: bool | None = None


class HeldEvents:
    """What an actor has published since its latest start, and may not send yet.

    Attributes:
        size: The bytes of these events, with `OVERHEAD` for the memory that holds each.
    """

    __slots__ = ("_latest", "_queue", "size")

    def __init__(self) -> None:
        self._queue: (
            deque[tuple[TurnOutcome | None, Callable[[], None], int]] | None
        ) = None
        self._latest: TurnOutcome | None = None  # until that outcome is known
        self.size = 0

    def __repr__(self) -> str:
        return f"<HeldEvents {len(self._queue or ())}>"

    def outcome_for(self, process: Process) -> TurnOutcome | None:
        """Return the outcome of the turn that the calling code runs in, if there is one."""
        if (turn := process.calling_turn()) is None:
            return None
        if self._latest is None or self._latest.turn is not turn:
            self._latest = TurnOutcome(turn)
            settle = partial(self._settle, self._latest)
            process.after_turn(settle, partial(settle, succeeded=False))
        return self._latest

    def read(self, process: Process, read: Callable[[], T]) -> tuple[TurnOutcome, T]:
        """Read from an actor; return the outcome that the result waits for, and the result."""
        outcome = TurnOutcome()
        return outcome, process.read_in_turn(read, partial(self._settle, outcome))

    def add(
        self, outcome: TurnOutcome | None, send: Callable[[], None], size: int = 0
    ) -> None:
        """Call `send` when its turn has succeeded, and nothing waits before it."""
        if self._queue is None:
            if outcome is None or outcome.succeeded:
                send()
                return
            self._queue = deque()  # it exists only while it is needed, to save memory
        self._queue.append((outcome, send, size + OVERHEAD))
        self.size += size + OVERHEAD

    def release_last_turn(self, process: Process) -> None:
        """Send the events of a handler after which its actor has stopped in good order.

        `after_turn` does not report such a turn, unless the turn is a transaction. A turn
        that is no transaction is identified by its process.
        """
        if self._latest is not None and self._latest.turn is process:
            self._settle(self._latest)

    def clear(self) -> None:
        """Drop everything."""
        self._queue, self._latest, self.size = None, None, 0

    def _settle(self, outcome: TurnOutcome, *, succeeded: bool = True) -> None:
        """Record an outcome, and send or drop all that no longer has to wait."""
        outcome.succeeded, outcome.turn = succeeded, None
        if outcome is self._latest:
            self._latest = None
        while self._queue:
            first, send, size = self._queue[0]
            if first is not None and first.succeeded is None:
                return
            self._queue.popleft()
            self.size -= size
            if first is None or first.succeeded:
                send()
        self._queue = None
