"""`WakeUpLane`: paces the functions that resume due work, such as a saga after its deadline.

A wake-up ends at once, and what it sets off reaches the loop and the store only some passes
later. So the loop's pauses do not show its cost, and batches of wake-ups have a fixed size.
A batch also waits until the store has caught up, or calls would wait behind all the rows of
the woken work. That wait lasts for one round at most.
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
"""The base size of a batch of wake-ups, and of the store's backlog at which a batch waits."""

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
        """Wait to be admitted as a wake-up. `admitted` is a new event of the caller's loop."""
        self.submit(admitted.set)
        if not admitted.is_set():
            await admitted.wait()

    def _begin(self, function: Callable[..., object], args: tuple[object, ...]) -> None:
        self._queued.remove((function, args))
        self.finish()
        function(*args)
