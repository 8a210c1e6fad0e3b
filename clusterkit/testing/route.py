"""Routes: the delay and loss from one simulated host to another, and partitions.

A route computes how long a segment takes, with TCP's retransmissions. Invariant: a
segment of a stream always arrives in the end, since TCP sends it again until it does.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random

    from clusterkit.testing.pipe import Pipe

FIRST_RETRY: Final = 0.2
"""Linux's first retransmission timeout of TCP, in seconds. Each further one is twice as
long."""

MAX_RETRY: Final = 120.0
"""The longest retransmission timeout, in seconds (Linux's TCP_RTO_MAX)."""

INSTANT: Final = 1e-6
"""Segments that are due within this many seconds are delivered together. It is also the
most that is added at random to each delay, which puts segments with equal delays into a
random order."""


class Route:
    """The way from one host to another, in this direction only.

    Args:
        delay: Least seconds that a segment takes.
        spread: Most seconds that are added at random.
        loss: Probability that an attempt to send a segment fails.

    Attributes:
        blocked: Whether a partition separates the hosts.
        direct: Whether segments arrive at once: there is no delay, loss or partition.
        pipes: The pipes that use this route.
    """

    __slots__ = ("blocked", "delay", "direct", "loss", "pipes", "rng", "spread")

    def __init__(
        self, rng: Random, *, delay: float, spread: float, loss: float
    ) -> None:
        self.rng = rng
        self.blocked = False
        self.pipes: dict[Pipe, None] = {}
        self.set_conditions(delay=delay, spread=spread, loss=loss)

    def set_conditions(self, *, delay: float, spread: float, loss: float) -> None:
        """Change delay and loss for later segments, not for those on their way.

        Args:
            delay: Least seconds that a segment takes.
            spread: Most seconds that are added at random.
            loss: Probability that an attempt to send a segment fails.
        """
        self.delay, self.spread, self.loss = delay, spread, loss
        self._update_direct()

    def block(self) -> None:
        """Begin a partition; segments on their way must be sent again later."""
        self.blocked = True
        self._update_direct()

    def unblock(self) -> None:
        """End a partition; each pipe continues at its next retransmission."""
        if not self.blocked:
            return
        self.blocked = False
        self._update_direct()
        for pipe in list(self.pipes):
            pipe.resume()

    def one_way(self) -> float:
        """Return the seconds that the next segment takes if it is not lost."""
        return self.delay + self.rng.random() * (self.spread + INSTANT)

    def travel_time(self) -> float:
        """Return the seconds that the next segment takes, with retransmissions."""
        seconds = self.one_way()
        if self.loss:  # `loses_one` for each attempt; most routes lose nothing
            retry = FIRST_RETRY
            while self.rng.random() < self.loss:
                seconds += retry
                retry = min(2 * retry, MAX_RETRY)
        return seconds

    def loses_one(self) -> bool:
        """Decide at random whether an attempt to send a segment fails."""
        return self.loss > 0 and self.rng.random() < self.loss

    def _update_direct(self) -> None:
        self.direct = not (self.blocked or self.delay or self.spread or self.loss)


def next_try(since: float, now: float) -> float:
    """Return the time of TCP's first retransmission that is not before `now`.

    The timeouts double from `FIRST_RETRY` up to `MAX_RETRY` (RFC 6298, section 5).
    So a stream continues late after a long partition.

    Args:
        since: When the first attempt failed.
        now: The current time.
    """
    retry = FIRST_RETRY
    while since < now:
        since += retry
        retry = min(2 * retry, MAX_RETRY)
    return since
