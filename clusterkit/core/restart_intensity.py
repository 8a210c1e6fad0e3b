"""Restart intensity: how often an actor may crash before it is given up, or waits."""

from __future__ import annotations

from collections import deque
from math import inf
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from random import Random

FIRST_PAUSE: Final = 0.5
"""The first pause before a restart, in seconds. Each further pause is twice as long."""


class RestartWindow:
    """Counts the restarts of an actor in a sliding window, as an OTP supervisor does.

    With `longest`, an actor is never given up. Once it has crashed too often, there is
    a growing pause before each restart. That ends when the actor has run for longer
    than the period and than its last pause.

    Args:
        most: Restarts allowed within the window.
        period: Length of the window, in seconds.
        longest: The longest pause, in seconds; None to give the actor up.

    Attributes:
        restarts: How often the actor was restarted.
        excused: A crash that does not count.
        is_ordered: Whether an operator has asked for a restart, which does not count.
        error: Class and text of the last crash.
        due: When the last pause ends.
    """

    __slots__ = (
        *("_began", "_longest", "_most", "_pause", "_period", "_times"),
        *("due", "error", "excused", "is_ordered", "restarts"),
    )

    def __init__(self, most: int, period: float, longest: float | None = None) -> None:
        self._most = most
        self._period = period
        self._longest = longest
        self._times: deque[float] = deque()
        self._pause = 0.0
        self._began = inf
        self.restarts = 0
        self.is_ordered = False
        self.excused: BaseException | None = None
        self.due = -inf
        self.error = ""

    @property
    def pauses(self) -> bool:
        """Whether there was a pause before the last restart."""
        return self._pause > 0

    def began(self, now: float) -> None:
        """Note that the restarted actor is ready."""
        self._began = now

    def crashed(self, now: float, rng: Random) -> float | None:
        """Count a crash.

        Args:
            now: The time of the crash.
            rng: Shortens the pause by up to a half. So actors that wait for the same
                cause do not all come back at once.

        Returns:
            Seconds until the restart, 0 for none; None if the actor is given up.
        """
        if now - self._began > max(self._period, self._pause):
            self._pause = 0.0
        self._began = inf
        self._times.append(now)
        while self._times[0] <= now - self._period:
            self._times.popleft()
        if len(self._times) <= self._most and not self._pause:
            return 0.0
        if self._longest is None:
            return None
        self._pause = min(2 * self._pause or FIRST_PAUSE, self._longest)
        pause = self._pause * (1 + rng.random()) / 2
        self.due = now + pause
        return pause
