"""`TaskTimers`: the timers of durable tasks that wait in memory, for an attempt or in a step.

The timers belong to the host, so a pause continues while its entity restarts. When a
simulation skips time, the timers are shortened to match.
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
    """Timers by key, for the tasks of one kind. Their callbacks only wake other code."""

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
        """Call `callback` after `pause` seconds, or after `recheck` seconds if that is sooner.

        Time that a simulation skips counts towards `pause`, but not towards `recheck`. If a
        timer with this key is already running, it keeps its end, and only its callback is
        replaced.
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
