"""`DelayedSteps`: lets a timer that cancels nothing win its race again.

After `asyncio.wait(timeout=)` or around `shield`, the task begins a step while the slow one
goes on. At a later start, the slow one would return before the timer ends. So a step that
begins some time after the last outcome gets the note `after`, and later outcomes wait for it.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.clock import SECOND

if TYPE_CHECKING:
    from clusterkit.entities.durable.tasks.concurrency.step_order import StepOrder
    from clusterkit.entities.durable.tasks.steps.commits import StepCommits
    from clusterkit.entities.durable.tasks.steps.replay import Replay
    from clusterkit.entities.durable.tasks.waits.step_waits import StepWaits

DELAY: Final = 0.02
"""Seconds after which a new step no longer counts as a reaction to another one."""

LONGEST_WAIT: Final = 600.0
"""The most seconds for which an outcome waits. A deploy may have removed the delayed step."""


class DelayedSteps:
    """The steps of a task that something other than a step has set off.

    Attributes:
        after: For each that is new in this run, how many steps had finished before it.
        last_event: When a verb last began or returned.
    """

    def __init__(
        self, commits: StepCommits, replay: Replay, order: StepOrder, waits: StepWaits
    ) -> None:
        self._record, self._now = commits.record, commits.tasks.activation.runtime.now
        self._replay, self._order, self._waits = replay, order, waits
        self.after: dict[str, int] = {}
        self.last_event = inf
        steps = self._record.all_steps().items()
        stored = ((s.notes["after"], name) for name, s in steps if "after" in s.notes)
        self._expected = sorted(stored, reverse=True)
        self._reached: trio.Event | None = None  # while the last of those is awaited
        self._timers: set[object] = set()  # at the last step that began alone
        self._offset = 0.0  # from stored times to this run's, at the newest of those
        self._saved: dict[str, float] = {}  # for that step, the seconds gained since

    def __repr__(self) -> str:
        return f"<DelayedSteps expected={len(self._expected)}>"

    def enter(self, name: str) -> None:
        """Note that a verb begins."""
        last, self.last_event = self.last_event, self._waits.open[name]
        is_delayed = len(self._waits.open) > 1 and self.last_event > last + DELAY
        if is_delayed and self._record.step(name) is None:
            self.after[name] = len(self._record.steps)
        if self._expected and self._expected[-1][1] == name:
            self._pop()
        if self._expected and len(self._waits.open) == 1:
            self._count_saved(name)

    def _count_saved(self, name: str) -> None:
        """Note how much time the stored steps before this one have saved each timer."""
        if (step := self._record.steps.get(name)) is not None:
            earlier, self._timers = (
                self._timers,
                set(self._waits.volatile.pending_timers()),
            )
            offset = self.last_event - step.began / SECOND
            if not (self._timers and self._timers <= earlier):
                self._offset = offset
            self._saved = {name: max(self._offset - offset, 0)}

    async def wait(self, name: str) -> None:
        """Keep an outcome back while a timer may lead to a step that began before it.

        It waits no longer than it once took, together with the steps before it under the same
        timers. So it trips no timeout of its own.
        """
        step = self._record.steps[name]
        took = step.took / SECOND + self._saved.get(name, 0)
        while self._expected and self._expected[-1][0] <= step.notes.get("order", -1):
            waited = self._now() - self._waits.open[name]
            left = min(took, LONGEST_WAIT) - waited
            is_ahead = left > DELAY and self._expected[-1][1] in self._replay.unreached
            if not (
                is_ahead
                and (self._reached is not None or self._waits.volatile.has_timer())
            ):
                self._pop()
            else:
                if self._reached is None or self._reached.is_set():
                    self._reached = trio.Event()
                self._order.release(name)
                await self._waits.stay(name, self._reached, left)
            self._order.release(name)
            await self._order.wait(name)

    def _pop(self) -> None:
        self._expected.pop()
        if self._reached is not None:
            self._reached.set()
            self._reached = None
