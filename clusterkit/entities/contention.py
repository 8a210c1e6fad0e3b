"""`Contention`: a host backs off from an entity that another host works on, too.

In a partition, both sides may reach the store and run the same post or reminder. Each
commit then makes the turn on the other side fail. So the host whose turn has failed
pauses, and the other host can finish. Such a failure is not the fault of the post or
reminder, so the pause is kept in this host's memory and not in the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.entities.failures import LONGEST_PAUSE, retry_pause
from clusterkit.errors import Stale, StoreDown, StoreFull, StoreReadOnly

if TYPE_CHECKING:
    from clusterkit.entities.host import EntityHost

UNCOUNTED_ERRORS: Final = (Stale, StoreDown, StoreFull, StoreReadOnly)
"""Errors that use up no try: another host has committed first, or the store fails."""


class _Pause(NamedTuple):
    failures: int
    seconds: float
    end: float


class Contention:
    """Keeps a pause for each entity. A change of the hosts ends all pauses."""

    def __init__(self, host: EntityHost) -> None:
        self._runtime = host.runtime
        self._directory = host.directory
        self._changes = host.directory.changes
        self._pauses: dict[str, _Pause] = {}  # ordered by their start

    def __repr__(self) -> str:
        return f"<Contention of {len(self._pauses)} entities>"

    def lose(self, name: str, other_seconds: float = 0.0) -> None:
        """Pause an entity whose turn has failed. Each further failure lengthens the pause.

        Args:
            name: The entity, as `kind/key`.
            other_seconds: How long the other host needs for its turn; added to the pause.
        """
        if self.seconds_left(name):  # the turns of one commit count as one failure
            return
        last = self._pauses.get(name)
        failures = 1 if last is None else last.failures + 1
        pause = retry_pause(failures, self._runtime.kernel.rng)
        # The jitter has to be as long as a turn, or both hosts keep colliding.
        pause = min(pause * max(other_seconds, 1.0), LONGEST_PAUSE)
        self._begin(name, failures, pause + other_seconds)

    def extend(self, name: str) -> None:
        """Restart the current pause of an entity, since the other host makes progress."""
        if self.seconds_left(name):
            self._begin(name, *self._pauses[name][:2])

    def win(self, name: str) -> None:
        """Forget the failures of an entity."""
        self._pauses.pop(name, None)

    def seconds_left(self, name: str) -> float:
        """Return the seconds until the pause of an entity ends; 0 without one."""
        pause = self._current().get(name)
        return 0.0 if pause is None else max(0.0, pause.end - self._runtime.now())

    def _begin(self, name: str, failures: int, seconds: float) -> None:
        pauses, now = self._pauses, self._runtime.now()
        pauses.pop(name, None)
        pauses[name] = _Pause(failures, seconds, now + seconds)
        while pauses[oldest := next(iter(pauses))].end < now - 4 * LONGEST_PAUSE:
            del pauses[oldest]

    def _current(self) -> dict[str, _Pause]:
        if self._changes != self._directory.changes:
            self._changes, self._pauses = self._directory.changes, {}
        return self._pauses
