"""`TaskTimers`: the timers of durable tasks that wait in memory, for an attempt or in a step.

They belong to the host, so a pause continues while its entity restarts. They follow a
simulation that skips time.
"""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.host import EntityHost
    from clusterkit.runtime.process.timers import Timer
    from clusterkit.store.engine import Transaction


class TaskTimers:
    """The timers of one kind, by key. Their callbacks leave all real work to wake-ups."""

    def __init__(self, host: EntityHost) -> None:
        self._runtime = host.runtime
        self._admission = host.admission
        self._pending: dict[object, tuple[float, Timer, Callable[[], None]]] = {}
        host.store.database().add_clock_user(self)

    def __repr__(self) -> str:
        return f"<TaskTimers pending={len(self._pending)}>"

    def start(
        self,
        key: object,
        pause: float,
        callback: Callable[[], None],
        recheck: float = inf,
    ) -> None:
        """Call a function after a pause, or after `recheck` seconds that were not skipped.

        A running pause with this key keeps its end.
        """
        if key in self._pending:
            due, timer, _ = self._pending[key]
        else:
            due, fire = self._runtime.now() + pause, partial(self._fire, key)
            timer = self._runtime.timers.call_after(min(pause, recheck), fire)
        self._pending[key] = due, timer, callback

    def cancel(self, key: object) -> None:
        """Cancel a timer, unless it has fired."""
        if key in self._pending:
            self._pending.pop(key)[1].cancel()

    def _fire(self, key: object) -> None:
        self._pending.pop(key)[2]()

    def until_due(self, transaction: Transaction) -> float:
        """Return the seconds until the next pause ends; see `ClockUser`."""
        if self._admission.deadlines.waiters or self._admission.retries.waiters:
            return 0.0
        first = min((due for due, _, _ in self._pending.values()), default=inf)
        return first - self._runtime.now()

    def clock_skipped(self, seconds: float) -> None:
        """Shorten the pauses."""
        now = self._runtime.now()
        for key, (due, timer, callback) in list(self._pending.items()):
            self.cancel(key)
            self.start(key, due - seconds - now, callback, timer.due - now)
