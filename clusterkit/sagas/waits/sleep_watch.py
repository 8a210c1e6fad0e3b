"""`SleepWatch`: makes a saga stuck that waits for long in `trio.sleep`, outside of its steps.

trio does not report that a timer is set, so the watch has to look for timers now and then. It
times its looks from the saga's last step, so a test meets the same error as production. One look
proves nothing, since the saga may have waited for something else until a short sleep began.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.sagas.waits.volatile_state import TimerNotStored

if TYPE_CHECKING:
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.waits.step_waits import StepWaits

LONG_SLEEP: Final = 45.0
"""Seconds with a pending timer and without a step that make a saga stuck."""

_LOOKS: Final = 3
"""The looks in that time."""

_LATE: Final = 1.0
"""A look that is so many seconds late does not count: the host has stalled, and not the saga."""


class SleepWatch:
    """Watches one run of a saga's method, for the length of a `with` block."""

    def __init__(self, commits: StepCommits, waits: StepWaits) -> None:
        self._runtime, self._waits = commits.runtime, waits
        self._first, self._limit = LONG_SLEEP / _LOOKS, _LOOKS
        self._since, self._found = waits.changed_at, 0
        # A retry does not count as stuck, so a long one would interrupt the alert. On the same
        # node it runs the same code, and can end sooner.
        stuck, node = commits.record.stuck, commits.tasks.recovery.node_id
        if stuck and (stuck.error_type, stuck.notes.node) == (
            TimerNotStored.__name__,
            node,
        ):
            self._first, self._limit = 0.1, 1

    def __repr__(self) -> str:
        return f"<SleepWatch of {self._waits!r}>"

    def __enter__(self) -> None:
        self._look_after(self._first)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        del self._timer  # it refers to this object

    def _look_after(self, seconds: float) -> None:
        self._due = self._runtime.now() + seconds
        self._timer = self._runtime.timers.call_after(seconds, self._look)

    def _look(self) -> None:
        waits, now = self._waits, self._runtime.now()
        # Count from the last step, so that a loop of short sleeps is like a long sleep.
        if self._since != waits.changed_at:
            self._since, self._found = waits.changed_at, 0
        left = self._since + self._first - now
        is_idle = left <= 0 and (not waits.open or waits.verbs.is_waiting)
        if is_idle and now < self._due + _LATE:
            self._found += any(waits.volatile.own_timers())
        if self._found == self._limit:
            waits.volatile.refuse_timer()
        else:
            self._look_after(left if left > 0 else LONG_SLEEP / _LOOKS)
