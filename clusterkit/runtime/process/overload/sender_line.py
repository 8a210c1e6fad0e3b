"""The line in which the casts of this node wait for room at one actor.

Only the first cast waits for the room, and for its deadline. The others wait for their turn,
so a long line costs no more for each cast than a short one.

Casts from handlers alternate with casts from other code, oldest first within each group. In a
single FIFO queue, a handler would stand behind all requests of a spike, and its actor would
answer nobody meanwhile.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, NamedTuple, Protocol

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    Wait = Callable[[], Awaitable[object]]


class WaitingCast(Protocol):
    """What a wait for room needs of the `Envelope` of a cast."""

    actor: str
    event: str
    may_wait: bool
    is_admitted: bool
    began: float
    line: SenderLine | None
    wait_in_line: Wait | None
    on_end: tuple[Callable[[BaseException | None], None], ...]

    @property
    def deadline(self) -> float:
        """When the sender stops waiting."""


class _Place(NamedTuple):
    cast: WaitingCast
    is_handler: bool
    turn: trio.Event
    round: object  # `SenderLine.round` when it came


class SenderLine:
    """The casts that wait for one actor. It exists for as long as there are any.

    Args:
        first: The cast that has found no room.
        now: Returns the time.
        on_empty: Called when the line ends.

    Attributes:
        first: The cast that gets the next room.
        round: Identifies the present round of the line; None while `first` waits for room.
    """

    def __init__(
        self, first: WaitingCast, now: Callable[[], float], on_empty: Callable[[], None]
    ) -> None:
        self.first, self._now, self._on_empty = first, now, on_empty
        self.round: object = None
        self._was_handler = False
        self._behind = [OrderedDict[WaitingCast, _Place]() for _ in range(2)]

    def join(self, cast: WaitingCast, *, is_handler: bool) -> None:
        """Put a cast at the end."""
        place = _Place(cast, is_handler, trio.Event(), self.round)
        self._behind[is_handler][cast] = place

    def turn_of(self, cast: WaitingCast) -> trio.Event | None:
        """Return the event that tells a cast that it is first; None if it already is."""
        place = self._behind[0].get(cast) or self._behind[1].get(cast)
        return place.turn if place else None

    def leave(self, cast: WaitingCast, error: object) -> None:
        """Remove a cast if it is still in the line. No `error` means that it was queued."""
        if cast.line is not self:
            return
        cast.line = None
        if cast is not self.first:
            for places in self._behind:
                places.pop(cast, None)
            return
        self.round = self.round or object()
        heads = [next(iter(places.values())) for places in self._behind if places]
        if all(head.round is self.round for head in heads):
            # Nobody has had to wait for room. Senders that come back at once would
            # otherwise keep the line alive, and switch tasks for each cast.
            for place in (*self._behind[0].values(), *self._behind[1].values()):
                place.cast.line = None
                place.turn.set()
            self._on_empty()
            return
        if error is None:
            head = min(heads, key=lambda head: head.is_handler == self._was_handler)
        else:  # its deadline is the next
            head = min(heads, key=lambda head: head.cast.began)
        self.first, self._was_handler = head.cast, head.is_handler
        del self._behind[head.is_handler][head.cast]
        progress_at = self._now() if error is None else cast.began
        head.cast.began = max(head.cast.began, progress_at)
        head.turn.set()
