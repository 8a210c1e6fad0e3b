"""`WaitingVerbs`: notices when all open verbs of a run only wait.

A host runs a limited number of tasks at once, and each has a *place* in its `TaskRoom`. A task
that only waits gives its place up. After `SETTLED` seconds it may be parked, which unloads it
from memory, and the crashes of its earlier hosts no longer count against it.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.clock import SECOND
from clusterkit.sagas import attempts

if TYPE_CHECKING:
    from collections.abc import Collection, Sized

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.concurrency.step_order import StepOrder
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.waits.volatile_state import VolatileState

SETTLED: Final = 1.0
"""Seconds for which a task must only wait, until it can be parked. A branch that is between
two steps needs a moment to begin the next one."""


class WaitingVerbs:
    """The verbs of one run that wait.

    Args:
        verbs: All that are open.
        slots: The steps that wait for a slot, or hold one.

    Attributes:
        waiting: Those that pause, sleep or watch.
    """

    def __init__(
        self, commits: StepCommits, order: StepOrder, verbs: Sized, slots: Sized
    ) -> None:
        self._commits, self._now = commits, commits.clock.now
        self._tasks, self._record = commits.tasks, commits.record
        self._order, self._open, self._slots = order, verbs, slots
        self.waiting: dict[str, None] = {}
        self._has_no_place = False  # whether it has left the `TaskRoom`
        self._changed_at = 0
        self._had_loss = False  # at the last check since that time

    @property
    def is_waiting(self) -> bool:
        """Whether the task is in a verb, and each of its verbs only waits."""
        return (
            self._commits.is_alive and bool(self._open) and self.are_all(self.waiting)
        )

    @property
    def is_settled(self) -> bool:
        """Whether it has only waited for `SETTLED`."""
        waited = abs(self._now() - self._changed_at)
        return self.is_waiting and waited >= SETTLED * SECOND

    def are_all(self, names: Collection[str]) -> bool:
        """Return whether no other verb is open, except behind an unreadable result."""
        return len(names) + self._order.count_behind(names) == len(self._open)

    def resume(self, name: str) -> None:
        """Note that a verb does not wait. If the task has given up its place, it takes one again."""
        self.waiting.pop(name, None)
        if self._has_no_place and self._commits.is_alive and not self.is_waiting:
            self._has_no_place = False
            self._tasks.room.occupy(self._tasks.activation.name, self._record.id)

    def note_waiting(self) -> None:
        """Give up the place, since the task only waits."""
        self._has_no_place = True
        self._tasks.room.release(self._tasks.activation.name, self._record.id)
        self._tasks.note_activity()

    def note_change(self) -> None:
        """Note that a verb has begun to wait, or has ended beside others."""
        self._changed_at = changed_at = self._now()
        self._had_loss = False
        if self.is_waiting:
            self.note_waiting()
            if self._record.status.deaths:
                forget = partial(self._forget_deaths, changed_at)
                self._commits.runtime.timers.call_after(SETTLED, forget)

    def would_lose(self, volatile: VolatileState) -> bool:
        """Return whether the run has volatile state; warn once that has outlasted `idle`."""
        if (loss := volatile.loss()) is not None:
            self._had_loss = True
            idle = self._tasks.activation.kind.idle * SECOND
            if self._now() - self._changed_at >= idle:
                volatile.report(*loss)
        elif self._had_loss:  # the code behind a timer needs a moment, too
            self.note_change()
        else:
            return False
        return True

    def _forget_deaths(self, changed_at: int) -> None:
        if self.is_waiting and changed_at == self._changed_at:
            self._commits.queue(self._note_wait)

    def _note_wait(self, turn: Turn) -> None:
        if self.is_waiting:  # or a try has begun since
            is_for_slot = bool(self._slots)
            attempts.note_wait(self._tasks, self._record, turn, is_for_slot=is_for_slot)
