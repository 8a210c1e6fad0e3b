"""`Contention`: the entities whose stored work a host leaves to others for a while.

In a partition both sides may reach the store, and each commit fails the turn that runs on
the other side. So the side that has lost a turn pauses, and the other one can finish.
A lost turn is not the fault of its post or reminder, so only this host remembers it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.entities.retry_pause import LONGEST_PAUSE, retry_pause
from clusterkit.errors import Stale, StoreDown, StoreFull, StoreReadOnly

if TYPE_CHECKING:
    from clusterkit.runtime.runtime import Runtime

LOSSES: Final = (Stale, StoreDown, StoreFull, StoreReadOnly)
"""The errors of a lost race and of an outage. Neither counts as a try."""


class _Pause(NamedTuple):
    losses: int
    seconds: float
    end: float


class Contention:
    """Keeps a pause for each entity. All end when the hosts change, as after a partition.

    Args:
        runtime: The host's.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._placement = runtime.router.placement
        self._pauses: dict[str, _Pause] = {}  # the one that began first comes first

    def __repr__(self) -> str:
        return f"<Contention of {len(self._pauses)} entities>"

    def lose(self, name: str, rival_needs: float = 0.0) -> None:
        """Begin a pause that grows with each loss, plus the seconds that a rival needs."""
        if self.left(name):  # the turns of one commit are one loss
            return
        last = self._pauses.get(name)
        losses = 1 if last is None else last.losses + 1
        pause = retry_pause(losses, self._runtime.kernel.rng)
        # Its random part has to be as long as the work, or both sides stay in step.
        pause = min(pause * max(rival_needs, 1.0), LONGEST_PAUSE)
        self._begin(name, losses, pause + rival_needs)

    def extend(self, name: str) -> None:
        """Begin a pause that is under way again, since a rival makes progress."""
        if self.left(name):
            self._begin(name, *self._pauses[name][:2])

    def win(self, name: str) -> None:
        """Forget the losses of an entity."""
        self._pauses.pop(name, None)

    def left(self, name: str) -> float:
        """Return the seconds until the pause of an entity ends; 0 without one."""
        pause = self._current().get(name)
        return 0.0 if pause is None else max(0.0, pause.end - self._runtime.now())

    def _begin(self, name: str, losses: int, seconds: float) -> None:
        pauses, now = self._pauses, self._runtime.now()
        pauses.pop(name, None)
        pauses[name] = _Pause(losses, seconds, now + seconds)
        while pauses[oldest := next(iter(pauses))].end < now - 4 * LONGEST_PAUSE:
            del pauses[oldest]

    def _current(self) -> dict[str, _Pause]:
        if self._placement is not self._runtime.router.placement:
            self._placement, self._pauses = self._runtime.router.placement, {}
        return self._pauses
