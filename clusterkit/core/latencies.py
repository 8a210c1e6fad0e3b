"""Histograms of latencies.

In `Latencies`, each doubling of the time has eight buckets. So memory stays small, and a
quantile is at most a tenth too high, whatever the times are and however many. The
shortest and the longest time and the mean are exact.

A `Histogram` has a few fixed buckets, so that those of several nodes can be added.
"""

from __future__ import annotations

from bisect import bisect_left
from math import ceil, log2
from typing import Final

PER_DOUBLING: Final = 8
"""Buckets of `Latencies` between a time and its double."""

_LEAST: Final = 1e-9

BOUNDS: Final = (1e-4, 5e-4, 1e-3, 5e-3, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0)
"""The upper bounds of a `Histogram`'s buckets in seconds. One more has the longer ones."""


class Latencies:
    """A histogram of durations.

    Attributes:
        count: Number of durations.
        total: Their sum, in seconds.
        least: The shortest, in seconds; 0 if there are none.
        most: The longest, in seconds; 0 if there are none.
    """

    __slots__ = ("_buckets", "count", "least", "most", "total")

    def __init__(self) -> None:
        self._buckets: dict[int, int] = {}
        self.count = 0
        self.total = self.least = self.most = 0.0

    def __repr__(self) -> str:
        return f"<Latencies count={self.count} mean={self.mean:g}>"

    @property
    def mean(self) -> float:
        """The mean, in seconds; 0 if there are no durations."""
        return self.total / self.count if self.count else 0.0

    def add(self, seconds: float) -> None:
        """Add a duration.

        Args:
            seconds: The duration. Less than a nanosecond is counted in the bucket of a
                nanosecond.
        """
        bucket = ceil(log2(max(seconds, _LEAST)) * PER_DOUBLING)
        self._buckets[bucket] = self._buckets.get(bucket, 0) + 1
        self.least = min(self.least, seconds) if self.count else seconds
        self.most = max(self.most, seconds)
        self.total += seconds
        self.count += 1

    def quantile(self, share: float) -> float:
        """Return the duration, in seconds, that a given share of them does not exceed.

        Args:
            share: From 0 to 1; 0.5 for the median.

        Returns:
            At most a tenth more than the exact value; 0 if there are no durations.
        """
        wanted, seen = share * self.count, 0
        for upper, count in self.buckets():
            seen += count
            if seen >= wanted:
                return min(max(upper, self.least), self.most)
        return self.most

    def buckets(self) -> list[tuple[float, int]]:
        """Return upper bound, in seconds, and count of each bucket in use."""
        return [
            (2.0 ** (bucket / PER_DOUBLING), self._buckets[bucket])
            for bucket in sorted(self._buckets)
        ]


class Histogram:
    """Counts durations.

    Attributes:
        counts: The number of durations in each bucket.
        seconds: Their sum.
    """

    __slots__ = ("counts", "seconds")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS) + 1)
        self.seconds = 0.0

    def __repr__(self) -> str:
        return f"<Histogram of {sum(self.counts)}>"

    def add(self, seconds: float, n: int = 1) -> None:
        """Count a duration `n` times."""
        self.counts[bisect_left(BOUNDS, seconds)] += n
        self.seconds += n * seconds

    def copy(self) -> Histogram:
        """Return a histogram with the same counts."""
        other = Histogram()
        other.counts, other.seconds = [*self.counts], self.seconds
        return other
