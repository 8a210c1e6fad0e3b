"""`WakeUpLane`: the functions that make due work go on, such as a saga after its deadline.

A wake-up ends at once, and what it sets off reaches the loop and the store only some passes
later. So no pause measures it, and its batches have a fixed size. They also wait until the
store has caught up, or calls would wait behind all their rows; but only for one round.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.entities.admission.lane import Lane, LaneWaiter
from clusterkit.entities.admission.pace import BUDGET

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.runner import Latch
    from clusterkit.entities.admission.admission import Admission

WAKE_UPS: Final = 64
"""The wake-ups of a batch, and the entities that may wait for the store when it opens."""

FOR_EACH_CALL: Final = 4
"""Further wake-ups for each call of the last round, since calls cause such work."""


class WakeUpLane(Lane):
    """A lane of wake-ups. The last round sets the size of its batch."""

    def __init__(self, admission: Admission) -> None:
        super().__init__(needs_place=True)
        self._admission = admission
        self._queued: set[object] = set()
        self._served_at = -inf  # when the last batch of a backlog began

    def room(self) -> int:
        """Return how many more wake-ups may begin."""
        admission, now = self._admission, trio.current_time()
        self.pace = self.pace._replace(size=WAKE_UPS + FOR_EACH_CALL * admission.calls)
        is_behind = admission.store.backlog >= WAKE_UPS + admission.calls
        if is_behind and now < self._served_at + BUDGET:
            return 0
        self._served_at = now if self.waiters else -inf
        return self.pace.size - self.used

    def submit(self, function: Callable[..., object], *args: object) -> None:
        """Call a wake-up now or later, unless the same call waits already. It must not raise."""
        if self._admission.take(self):
            self.finish()
            function(*args)
        elif (key := (function, args)) not in self._queued:
            self._queued.add(key)
            self._admission.add(LaneWaiter(self, partial(self._begin, *key)))

    async def wait(self, admitted: Latch) -> None:
        """Wait as a wake-up does, with a new event of the caller's loop."""
        self.submit(admitted.set)
        if not admitted.is_set():
            await admitted.wait()

    def _begin(self, function: Callable[..., object], args: tuple[object, ...]) -> None:
        self._queued.remove((function, args))
        self.finish()
        function(*args)
