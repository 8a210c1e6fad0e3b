"""`now`, the time of day for applications, and the clocks that nodes read."""

from __future__ import annotations

import time
from contextvars import ContextVar
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND: Final = timedelta(microseconds=1)

SECOND: Final = 1_000_000
"""Stored times and durations are microseconds."""

monotonic: Final = partial(time.clock_gettime, time.CLOCK_MONOTONIC)
wall_time: Final = partial(time.clock_gettime, time.CLOCK_REALTIME)
"""As `time.monotonic` and `time.time`, but freezegun does not replace them."""

simulated_clock: Final[ContextVar[Callable[[], float] | None]] = ContextVar(
    "simulated_clock", default=None
)
"""Returns the seconds since 1970 for the code that asks; None outside of a simulation."""


def now() -> datetime:
    """Return the current time in UTC; in a simulation, that of the simulated node.

        @dataclass
        class Order:
            placed: datetime = field(default_factory=clusterkit.now)

    It works on trio, on asyncio and in any thread, with or without a node. Unlike
    `datetime.now`, it follows `sim.skip` and `sim.set_clock`. The clocks of two nodes may
    differ, and the store's clock decides when a reminder is due. Like a real clock, a
    simulated node's clock advances between two readings, by at least a microsecond.

    Under freezegun this function is frozen, while nodes, timeouts and reminders keep the
    real time. To skip time, use the simulator.
    """
    clock = simulated_clock.get()
    return datetime.now(UTC) if clock is None else datetime.fromtimestamp(clock(), UTC)
