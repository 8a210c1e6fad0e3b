"""Phi accrual failure detection: how unlikely a peer's silence is, as a number.

From N. Hayashibara, X. Défago, R. Yared, T. Katayama, "The φ Accrual Failure Detector",
SRDS 2004. The intervals between a peer's messages have a distribution. From it follows
phi = -log10(P(the next message comes later than now)). At phi 1, one silence in ten of
a healthy peer is as long; at phi 8, one in a hundred million.

There are two forms. They reach the same phi after different times: with a heartbeat
every second and no delays, phi 8 is reached

- in the *normal* form (Hayashibara's and Akka's) after the mean, 5.6 standard
  deviations and the tolerated pause, which is some 4.6 s;
- in the *exponential* form (Cassandra's and node-gossip's), which has no deviation,
  after 18.4 times the mean.

Times are seconds of any one clock that never goes back.
"""

from __future__ import annotations

from collections import deque
from math import erfc, log, log10, pi, sqrt
from typing import TYPE_CHECKING, Final

from clusterkit.config import MAX_THRESHOLD
from clusterkit.errors import ConfigError

if TYPE_CHECKING:
    from clusterkit.config import Form

WINDOW: Final = 1000
"""Number of intervals that the estimate is made from. The oldest one is dropped
first."""

_FAR: Final = 20.0  # above it `erfc` comes close to the smallest float


def surprise(deviations: float) -> float:
    """Return -log10 of the probability that a normal variable is above a value.

    Args:
        deviations: The value, in standard deviations above the mean.

    Returns:
        A finite number for every finite argument. Where the probability is too small
        for a float, its asymptotic series is used (Abramowitz and Stegun, 7.1.23).
    """
    x = deviations / sqrt(2.0)
    if x < _FAR:
        return log10(2.0 / erfc(x))
    return x * x / log(10.0) + log10(2.0 * x * sqrt(pi)) - log10(1.0 - 0.5 / (x * x))


def deviations_at(phi: float) -> float:
    """Return the number of standard deviations whose `surprise` is `phi`.

    Args:
        phi: From 0.3, the phi of the mean, to `MAX_THRESHOLD`.
    """
    low, high = 0.0, 30.0
    for _ in range(60):
        middle = (low + high) / 2.0
        low, high = (middle, high) if surprise(middle) < phi else (low, middle)
    return high


class PhiAccrual:
    """Estimates from a peer's past arrivals how unlikely its silence is.

    A silence that made the peer suspect is not added to the intervals. One outage would
    otherwise distort the estimate for the next thousand arrivals.

    Args:
        now: Time at which the silence starts, even if nothing has arrived yet.
        form: Form of the distribution, `normal` or `exponential`.
        threshold: Phi above which the peer is suspect, 1 to `MAX_THRESHOLD`.
        first: Interval assumed until one has been measured.
        min_deviation: Smallest standard deviation assumed (normal form). Arrivals that
            were regular so far need not stay so.
        pause: Additional silence that is tolerated (normal form), for what makes a
            process stop: garbage collection, a busy disk. Without it, one lost
            heartbeat is a failure.
        window: Number of intervals that are kept.

    Raises:
        ConfigError: An argument is out of its range.
    """

    __slots__ = (
        "_has_arrived",
        "_intervals",
        "_last",
        "_reach",
        "_squares",
        "_sum",
        "_unsummed",
        "first",
        "form",
        "min_deviation",
        "pause",
        "threshold",
        "window",
    )

    def __init__(
        self,
        now: float,
        *,
        form: Form = "normal",
        threshold: float = 8.0,
        first: float = 1.0,
        min_deviation: float = 0.1,
        pause: float = 3.0,
        window: int = WINDOW,
    ) -> None:
        _check(form, threshold, first, min_deviation, pause, window)
        self.form = form
        self.threshold = threshold
        self.first = first
        self.min_deviation = min_deviation
        self.pause = pause
        self.window = window
        self._reach = deviations_at(threshold)
        self._intervals: deque[float] = deque()
        self._sum = self._squares = 0.0
        self._unsummed = 0
        self._has_arrived = False
        self._last = now

    def __repr__(self) -> str:
        return f"<PhiAccrual {self.form} mean={self.mean:g} n={len(self._intervals)}>"

    @property
    def mean(self) -> float:
        """The mean interval, in seconds."""
        count = len(self._intervals)
        return self._sum / count if count else self.first

    @property
    def deviation(self) -> float:
        """The standard deviation of the intervals, but at least `min_deviation`."""
        count = len(self._intervals)
        if not count:
            return max(self.first / 4.0, self.min_deviation)
        variance = self._squares / count - (self._sum / count) ** 2
        return max(sqrt(max(variance, 0.0)), self.min_deviation)

    @property
    def samples(self) -> int:
        """The number of intervals that the estimate is made from."""
        return len(self._intervals)

    def arrive(self, now: float) -> None:
        """Record that something has arrived from the peer."""
        interval = max(now - self._last, 0.0)
        if not self._has_arrived:
            # The first arrival does not end an interval. Start with a guess that has a
            # wide deviation, until real intervals are known.
            spread = self.first / 4.0 if self.form == "normal" else 0.0
            self._keep(self.first - spread)
            if spread:
                self._keep(self.first + spread)
            self._has_arrived = True
        elif self._is_tolerated(interval) or self.phi(now) <= self.threshold:
            self._keep(interval)
        self._last = max(now, self._last)

    def phi(self, now: float) -> float:
        """Return the phi of the silence until `now`: at least 0, and finite."""
        silence = max(now - self._last, 0.0)
        if self.form == "exponential":
            return silence / (self.mean * log(10.0))
        return surprise((silence - self.mean - self.pause) / self.deviation)

    def is_suspect(self, now: float) -> bool:
        """Return whether phi is above the threshold."""
        return self.phi(now) > self.threshold

    def oversleep(self, seconds: float, now: float) -> None:
        """Ignore a time in which this node did not run and could not receive.

        Args:
            seconds: How long that was.
            now: When it ended. Arrivals since then are not changed.
        """
        self._last = max(self._last, min(self._last + seconds, now))

    @property
    def deadline(self) -> float:
        """The time at which the peer becomes suspect, if nothing arrives before."""
        if self.form == "exponential":
            return self._last + self.threshold * self.mean * log(10.0)
        return self._last + self.mean + self.pause + self._reach * self.deviation

    def _is_tolerated(self, silence: float) -> bool:
        """Return True for the usual silences, whose phi need not be computed."""
        return silence <= self.pause and self.form == "normal"  # phi is 0.3 at most

    def _keep(self, interval: float) -> None:
        self._intervals.append(interval)
        self._sum += interval
        self._squares += interval * interval
        if len(self._intervals) > self.window:
            oldest = self._intervals.popleft()
            self._sum -= oldest
            self._squares -= oldest * oldest
            self._unsummed += 1
        if self._unsummed >= self.window:  # rounding errors would accumulate
            self._sum = sum(self._intervals)
            self._squares = sum(i * i for i in self._intervals)
            self._unsummed = 0


def _check(
    form: str,
    threshold: float,
    first: float,
    min_deviation: float,
    pause: float,
    window: int,
) -> None:
    if form not in ("normal", "exponential"):
        raise ConfigError(
            f"the form of phi must be normal or exponential, not {form!r}"
        )
    if not 1.0 <= threshold <= MAX_THRESHOLD:
        raise ConfigError(
            f"the threshold of phi must be from 1 to {MAX_THRESHOLD:g}, "
            f"not {threshold!r}"
        )
    if not first > 0.0 or not min_deviation > 0.0:
        raise ConfigError(
            f"first and min_deviation must be greater than 0, not {first!r} and "
            f"{min_deviation!r}"
        )
    if not pause >= 0.0:
        raise ConfigError(f"pause must be at least 0, not {pause!r}")
    if type(window) is not int or window < 1:
        raise ConfigError(f"window must be an integer of at least 1, not {window!r}")
