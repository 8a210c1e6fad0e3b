"""`WaitingVerbs`: notices when all steps and waits in progress in a run are only waiting.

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
"""Seconds for which a task must have been only waiting before it can be parked. The delay
is needed because a branch that is between two steps takes a moment to begin the next step."""


class WaitingVerbs:
    """Tracks which of a run's steps and waits are only waiting.

    Args:
        verbs: All steps and waits that are in progress.
        slots: The steps that wait for a slot, or hold one.

    Attributes:
        waiting: The steps and waits that are waiting, for example for a retry, a deadline or a
            condition.
    """

    def __init__(
        self, commits: StepCommits, order: StepOrder, verbs: Sized, slots: Sized
    ) -> None:
        self._commits, self._now = commits, commits.clock.now
        self._tasks, self._record = commits.tasks, commits.record
        self._order, self._open, self._slots = order, verbs, slots
        self.waiting: dict[str, None] = {}
        # Whether the task has given up its place in the `TaskRoom`.
        self._has_no_place = False
        self._changed_at = 0
        # Whether the run had volatile state at the last check since `_changed_at`.
        self._had_loss = False

    @property
    def is_waiting(self) -> bool:
        """Whether the task has steps or waits in progress, and all of them are only waiting."""
        return self._commits.is_alive and bool(self._open) and self.all_in(self.waiting)

    @property
    def is_settled(self) -> bool:
        """Whether the task has been only waiting for at least `SETTLED` seconds."""
        waited = abs(self._now() - self._changed_at)
        return self.is_waiting and waited >= SETTLED * SECOND

    def all_in(self, names: Collection[str]) -> bool:
        """Return whether `names` covers all steps and waits in progress.

        Steps and waits do not count if they are queued behind a stored result that cannot
        be decoded.
        """
        return len(names) + self._order.count_behind(names) == len(self._open)

    def resume(self, name: str) -> None:
        """Record that a step or wait is active, and not waiting.

        If the task has given up its place in the `TaskRoom`, it takes a place again.
        """
        self.waiting.pop(name, None)
        if self._has_no_place and self._commits.is_alive and not self.is_waiting:
            self._has_no_place = False
            self._tasks.room.occupy(self._tasks.activation.name, self._record.id)

    def release_place(self) -> None:
        """Give up the task's place in the `TaskRoom`, since the task only waits."""
        self._has_no_place = True
        self._tasks.room.release(self._tasks.activation.name, self._record.id)
        self._tasks.note_activity()

    def note_change(self) -> None:
        """Record that a step or wait has started waiting, or has ended while others go on."""
        self._changed_at = changed_at = self._now()
        self._had_loss = False
        if self.is_waiting:
            self.release_place()
            if self._record.status.deaths:
                forget = partial(self._forget_deaths, changed_at)
                self._commits.runtime.timers.call_after(SETTLED, forget)

    def check_volatile_state(self, volatile: VolatileState) -> bool:
        """Return whether parking would lose volatile state, or would have at the last check.

        Log a warning once that state has kept the task in memory for the entity's `idle`
        time.
        """
        if (loss := volatile.loss()) is not None:
            self._had_loss = True
            idle = self._tasks.activation.kind.idle * SECOND
            if self._now() - self._changed_at >= idle:
                volatile.report(*loss)
        elif self._had_loss:
            # The volatile state has just gone. Give the code after a timer a moment to run.
            self.note_change()
        else:
            return False
        return True

    def _forget_deaths(self, changed_at: int) -> None:
        if self.is_waiting and changed_at == self._changed_at:
            self._commits.queue(self._note_wait)

    def _note_wait(self, turn: Turn) -> None:
        if self.is_waiting:  # Otherwise a try has begun since this turn was queued.
            is_for_slot = bool(self._slots)
            attempts.note_wait(self._tasks, self._record, turn, is_for_slot=is_for_slot)
