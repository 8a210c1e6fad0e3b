"""`ClockGuard`: tells whether the store's time can be trusted.

The store's clock may be wrong for a while, and a frozen host may receive a reading of that
clock late. So the guard compares each reading with the host's own clocks.

After the store's clock has jumped, its time does not count as *steady* until the clock has
jumped back, or has kept its new time for `PROBATION`. Only a steady time may be used to set
a deadline, or to decide that a deadline has passed. A row with a time later than the
`horizon` was written while the store's clock was ahead.

The guard covers the sleeps and timeouts of tasks, the reminders of durable entities,
scheduled jobs, and the removal of expired rows. A new host whose own clock differs from the
store's delays deadlines as after a jump. A wait that began while the store's clock was
ahead starts again when the clock is corrected.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import StoreError
from clusterkit.store.store_clock import StoreClock

if TYPE_CHECKING:
    from clusterkit.store.database import Database

JUMP: Final = 1_000_000
"""Microseconds by which a reading may correct the estimate, without counting as a jump."""

TOLERANCE: Final = 5_000_000
"""Microseconds by which a stored time may lie in the future and still be trusted. Such an
error only delays work by that much."""

PROBATION: Final = 20.0
"""Seconds for which the store's clock must keep a new time before that time counts as
steady."""

DOUBT: Final = 86_400.0
"""Seconds for which `surely_past` ignores a forward jump of the store's clock, even if the
host's clock agrees with the new time. After that long, most calls and idempotency keys from
before the jump have expired. The idempotency keys that durable tasks send last longer; see
`TASK_KEY_LIFE`."""

RECHECK: Final = 1.0
"""Seconds between two readings, while the time is not steady."""


def horizon(database: Database, now: int) -> int:
    """Return the latest time that a row can have if a correct clock has written it.

    If the store's clock has jumped back, either it was ahead before, or it is behind now.
    In the second case the stored times are right, and correcting them would make work run
    early. So a stored time counts as wrong only if it is also ahead of the host's own
    clock.
    """
    return max(now, int(database.wall_clock() * 1e6)) + TOLERANCE


class ClockGuard(StoreClock):
    """An estimate of the store's time that starts at the host's time, and detects jumps."""

    def __init__(self, database: Database) -> None:
        super().__init__()
        self._database = database
        self._jumped_at = self._local_time()
        self._offset = (database.wall_clock() - self._jumped_at) * 1e6
        self._jump = 0.0  # the estimate minus the last steady time
        # The sum of the recent jumps whose new time has since been accepted as steady.
        self._forward_jumps = 0.0
        self._is_watching = self._was_steady = self._has_jumped = False
        database.add_clock_user(self)

    @property
    def is_steady(self) -> bool:
        """Whether `now` may be used to set a deadline, or to decide that one has passed."""
        return not self._jump

    def at_least(self) -> int:
        """Return the earlier of `now` and the estimate without an unconfirmed jump.

        A jump is unconfirmed while the time is not steady. Use this time to decide what has
        expired.
        """
        return self.now() - round(max(self._jump, 0))

    def at_most(self) -> int:
        """Return the later of `now` and the estimate without an unconfirmed jump.

        Use this time as the start from which an age is counted.
        """
        return self.now() - round(min(self._jump, 0))

    def earliest(self) -> int:
        """Return the earlier of the host's time and the estimate without an unconfirmed jump.

        It returns 0 if the time has never been steady.
        """
        wall = self._database.wall_clock() * 1e6
        return round(min(self.now() - self._jump, wall)) if self._was_steady else 0

    def surely_past(self) -> int:
        """Return a time that has surely passed, even if the clocks are ahead.

        Use this time to decide which stored answers may be forgotten.
        """
        is_doubted = self._local_time() < self._jumped_at + DOUBT
        wall = self._database.wall_clock() * 1e6
        return round(min(self.at_least() - self._forward_jumps * is_doubted, wall))

    def see(self, reading: int, asked_at: float) -> None:
        """Update the estimate with a reading from a request that began at `asked_at`."""
        change = self._correction(reading, asked_at)
        self._offset += change
        self._jump += change
        if abs(change) > JUMP:
            if self._local_time() >= self._jumped_at + DOUBT:
                self._forward_jumps = 0.0
            self._jumped_at, self._has_jumped = self._local_time(), True
        if abs(self._jump) <= JUMP or asked_at >= self._jumped_at + PROBATION:
            if abs(self._jump) > JUMP:
                self._forward_jumps = max(self._forward_jumps + self._jump, 0.0)
            self._jump, self._was_steady = 0.0, True
        elif not self._is_watching:
            self._is_watching = True
            self._database.spawn(self._watch)

    def steady_for(self, reading: int, asked_at: float) -> float:
        """Return the seconds since the last jump, or 0 if this reading is itself a jump.

        Any thread may call this method.
        """
        if abs(self._correction(reading, asked_at)) > JUMP:
            return 0.0
        return max(0.0, asked_at - self._jumped_at) if self._has_jumped else inf

    def _correction(self, reading: int, asked_at: float) -> float:
        """Return the smallest change of the estimate that makes it agree with a reading.

        The store has read its clock at some moment between the request and the answer. So
        the slower the answer, the wider the range of estimates that agree with the reading.
        """
        lag = reading - self.now()
        return min(max(0, lag), lag + (self._local_time() - asked_at) * 1e6)

    async def read(self) -> int:
        """Return the store's time, or raise `StoreError`."""
        asked_at = self._local_time()
        [(now,)] = await self._database.read("select {wall}")
        self.see(now, asked_at)
        return int(now)

    async def read_steady(self, *, trusts_start: bool = False) -> int:
        """Wait until the store's time is steady, and return it.

        With `trusts_start`, it does not wait if the time has never been steady.
        """
        while True:
            now = await self.read()
            if self.is_steady or (trusts_start and not self._was_steady):
                return now
            await trio.sleep(RECHECK)

    async def _watch(self) -> None:
        while self._jump:
            await trio.sleep(RECHECK)
            with suppress(StoreError):  # the database logs an outage
                await self.read()
        self._is_watching = False
