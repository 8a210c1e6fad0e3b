"""The durations and errors of a node's handlers, by class and event."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.core.latencies import Histogram
from clusterkit.metrics.series import OTHER
from clusterkit.runtime.middleware.outcome import (
    FAILURES,
    handler_of,
    outcome_of,
    when_settled,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from clusterkit.actors.middleware import Message
    from clusterkit.metrics.series import Sample

MAX_HANDLERS: Final = 256
"""The most handlers that get series of their own; each has 18. A limit is needed, since
programs can add handlers while they run."""


class _Counts:
    """The counts of one handler.

    Under load only a sample of the messages is timed. The others are *unseen*, and are counted
    with the duration of a later message. An earlier one would hide slow messages, since
    messages go unseen only after a series of fast ones. The second timed message after them is
    used, because the first of a new burst is often slower than the rest.

    Attributes:
        last: The duration of the last successful message.
        unseen: How many messages will get the duration of the second success from now.
        due: How many will get that of the next success.
    """

    __slots__ = ("due", "durations", "errors", "last", "unseen")

    def __init__(self) -> None:
        self.durations = Histogram()
        # A counter that appears with the value 1 has no rate, so all begin at 0.
        self.errors = dict.fromkeys(FAILURES, 0)
        self.last = 0.0
        self.unseen = self.due = 0

    def add(
        self, message: Message, seconds: float, error: BaseException | None
    ) -> None:
        """Count a message that was timed."""
        if error is not None:
            self.errors[outcome_of(message, error)] += 1
            self.durations.add(seconds)
            return
        self.last = seconds
        self.durations.add(seconds, 1 + self.due)
        self.due, self.unseen = self.unseen, 0


class HandlerMeter:
    """Times handlers."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._counts: dict[tuple[str, str], _Counts] = {}

    def timed(self, message: Message) -> Iterator[None]:
        """Run around a handler; see `Middleware.incoming`."""
        counts, began = self._counts_of(message), self._now()
        try:
            yield
        except BaseException as error:
            counts.add(message, self._now() - began, error)
            raise
        when_settled(message, partial(counts.add, message, self._now() - began))

    def add_unseen(self, message: Message, n: int) -> None:
        """Count messages that were not timed."""
        self._counts_of(message).unseen += n

    def samples(self) -> Iterator[Sample]:
        """Yield the present values."""
        for labels, counts in self._counts.items():
            counts.durations.add(counts.last, counts.due + counts.unseen)
            counts.due = counts.unseen = 0
            yield "handler_duration_seconds", labels, counts.durations.copy()
            for outcome, n in counts.errors.items():
                yield "handler_errors_total", (*labels, outcome), n

    def _counts_of(self, message: Message) -> _Counts:
        key = handler_of(message)
        if key not in self._counts and len(self._counts) >= MAX_HANDLERS:
            key = OTHER, OTHER
        if key not in self._counts:
            self._counts[key] = _Counts()
        return self._counts[key]
