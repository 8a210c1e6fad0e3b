"""`SleepWatch`: makes a saga stuck that waits for long in `trio.sleep`, outside of its steps.

trio does not report that a timer is set, so the watch has to look for timers now and then. It
times its looks from the saga's last step, so a test meets the same error as production.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.sagas.waits.volatile_state import TimerNotStored

if TYPE_CHECKING:
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.waits.step_waits import StepWaits

LONG_SLEEP: Final = 45.0
"""Seconds without a step after which a pending timer makes a saga stuck."""


class SleepWatch:
    """Watches one run of a saga's method, for the length of a `with` block."""

    def __init__(self, commits: StepCommits, waits: StepWaits) -> None:
        self._runtime, self._waits, self._limit = commits.runtime, waits, LONG_SLEEP
        # A retry does not count as stuck, so a long one would interrupt the alert. On the same
        # node it runs the same code, and can end sooner.
        stuck, node = commits.record.stuck, commits.tasks.recovery.node_id
        if stuck and (stuck.error_type, stuck.notes.node) == (
            TimerNotStored.__name__,
            node,
        ):
            self._limit = 0.1

    def __repr__(self) -> str:
        return f"<SleepWatch of {self._waits!r}>"

    def __enter__(self) -> None:
        self._timer = self._runtime.timers.call_after(self._limit, self._look)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        del self._timer  # it refers to this object

    def _look(self) -> None:
        waits = self._waits
        # Count from the last step, so that a loop of short sleeps is like a long sleep.
        left = waits.changed_at + self._limit - self._runtime.now()
        is_idle = left <= 0 and (not waits.open or waits.verbs.is_waiting)
        if is_idle and any(waits.volatile.own_timers()):
            waits.volatile.refuse_timer()
        else:
            seconds = left if left > 0 else LONG_SLEEP
            self._timer = self._runtime.timers.call_after(seconds, self._look)
