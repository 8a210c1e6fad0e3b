"""Keeps trio's clock running in a test that uses freezegun.

That library stops the clock, or shifts it by decades. A node's timers would then hang.
"""

from __future__ import annotations

import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.clock import monotonic
from clusterkit.runtime.patches import end_patches, patch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

_leads: Final[dict[object, float]] = {}


class RealClock(trio.abc.Clock):
    """The clock of the trio runs that clusterkit starts for a program.

    Attributes:
        offset: Added to the time, as in trio's own clock, so that code which mixes it
            up with another clock fails early.
    """

    offset = 100_000.0

    def start_clock(self) -> None:
        """Do nothing, since this clock is always running."""

    def current_time(self) -> float:
        """Return the time, in any thread."""
        return self.offset + monotonic()

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return the seconds until a deadline."""
        return deadline - self.current_time()


def stopwatch() -> Callable[[], float]:
    """Return a clock for durations. In real time, reading it costs no Python frame."""
    clock = trio.lowlevel.current_clock()
    is_real = type(clock) is RealClock or type(clock).__name__ == "SystemClock"
    return monotonic if is_real else clock.current_time


@contextmanager
def clock_running() -> Iterator[None]:
    """Let trio's default clock go on during a block, whenever freezegun is imported."""
    kind, user = type(trio.lowlevel.current_clock()), object()
    if kind.__name__ == "SystemClock":
        if "freezegun" not in sys.modules:  # hide `perf_counter` from a later import
            patch(user, sys.modules[kind.__module__], "perf_counter", None)
        else:  # the clock may be frozen already, and must not jump at the thaw
            if not hasattr(kind.current_time, "__wrapped__"):
                _leads.clear()
            patch(user, kind, "current_time", _running_time)
    try:
        yield
    finally:
        end_patches(user)


def _running_time(current_time: Callable[[Any], float], clock: object) -> float:
    if (lead := _leads.get(clock)) is None:
        lead = _leads[clock] = current_time(clock) - monotonic()
    return lead + monotonic()
