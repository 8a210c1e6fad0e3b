"""`TakingWaits`: lets an `until` take a value from the state only if it will return that value.

Say two conditions race, and each pops a message. If both turns commit, the task cancels the
second `run.until` before it returns, and its message is lost. So a condition may change the
state only when nothing can cancel its `run.until` any more:

- Every other stored outcome of the run has been returned to the task. The condition's turn
  stays open while it waits for that, so that no later message overtakes it. But an outcome
  may be slow, or need a turn itself. Then the turn is rolled back, and the condition is
  *outrun*: it tries again before any later outcome.
- The task has reacted to the outcomes that have returned.
- The task's event loop timers are held back until the `run.until` has returned.

A condition that only reads has nothing to lose, and needs none of this.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.concurrency.step_order import StepOrder
    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.sagas.waits.step_waits import StepWaits


class TakingWaits:
    """The conditions of one run that change the state.

    Attributes:
        outrun: The conditions whose last turn was rolled back to let an earlier outcome
            return.
    """

    def __init__(self, record: TaskRecord, waits: StepWaits, order: StepOrder) -> None:
        self.outrun: set[str] = set()
        self._record, self._waits, self._order = record, waits, order
        self._deadlines, self._volatile = waits.deadlines, waits.volatile

    def __repr__(self) -> str:
        return f"<TakingWaits of {self._record.label} outrun={len(self.outrun)}>"

    async def try_to_keep(self, name: str, turn: Turn, *, is_branch: bool) -> bool:
        """Return whether a condition that is true may keep the changes of its open turn."""
        state = turn.activation.kept
        if not turn.has_effects and state.encode() == state.row:
            return True
        while (earlier := self._earlier()) is not None:
            await self._waits.wait_for_end(name, earlier)
            if earlier in self._waits.open:
                self.outrun.add(name)
                return False
        self._volatile.hold_timers(name)
        await self._order.make_passes(is_branch=is_branch)
        return True

    @asynccontextmanager
    async def next_try(self, name: str) -> AsyncIterator[None]:
        """Surround the retry of an `outrun` condition, so that it precedes later outcomes."""
        self.outrun.remove(name)
        try:
            await self._deadlines.lead(name)
            while (earlier := self._earlier()) is not None:
                await self._waits.wait_for_end(name, earlier)
            yield
        finally:
            self._deadlines.discard(name)

    def _earlier(self) -> str | None:
        """Return the name of a step or wait that is about to hand its outcome to the task."""
        for name in filter(self._record.steps.__contains__, self._waits.open):
            is_unreadable = name in self._record.open_steps
            if not is_unreadable and self._record.steps[name].notes.cancelled is None:
                return name
        return None
