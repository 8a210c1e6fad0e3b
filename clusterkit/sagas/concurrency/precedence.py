"""`Precedence`: what must come before a verb begins, and before it returns.

Each other module of this package has one rule. This one applies them in their order.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.sagas.concurrency.cancelled_steps import CancelledSteps
from clusterkit.sagas.concurrency.delayed_steps import DelayedSteps
from clusterkit.sagas.concurrency.expired_timers import ExpiredTimers
from clusterkit.sagas.concurrency.queued_steps import QueuedSteps
from clusterkit.sagas.concurrency.step_order import PASSES, StepOrder
from clusterkit.sagas.concurrency.taking_waits import TakingWaits
from clusterkit.sagas.limits.parked_steps import withdraw_all

if TYPE_CHECKING:
    import trio

    from clusterkit.actors.limits import Limit
    from clusterkit.sagas.steps.outcomes import StepOutcomes
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.store.tasks.step_rows import Step


_ACTING: Final = "step", "update", "child"

CANCEL_PASSES: Final = 4
"""Passes of the loop in which a `task.cancel()` reaches the `run.child` of its branch."""


class Precedence:
    """Holds the verbs of one run back. Each public attribute applies one rule."""

    def __init__(self, runner: StepRunner, order: StepOrder) -> None:
        commits, waits = runner.commits, runner.waits
        self._commits, self._record, self._waits = commits, runner.record, waits
        self._replay, self._divergence = runner.replay, runner.divergence
        self._tries, self.order = runner.tries, order
        self.delayed = DelayedSteps(commits, runner.replay, order, waits)
        self.expired = ExpiredTimers(commits, waits, runner.divergence)
        self.cancelled = CancelledSteps(commits, waits)
        self.queued = QueuedSteps(waits)
        self.taking = TakingWaits(runner.record, waits, order)
        kind = runner.tasks.activation.kind
        self._code = kind.lane((runner.run.name, "code"), writes=False)
        self._has_new_step = False

    async def wait_to_begin(
        self, name: str, verb: str, limit: Limit | None, outcomes: StepOutcomes
    ) -> bool:
        """Wait for what must come before a step, and store what has led to it.

        Returns False if an earlier run has finished the step, or has started its child.
        """
        self.delayed.enter(name)
        step = self._record.step(name)
        if step and step.notes.cancelled is not None:
            await self.cancelled.wait(name, self.order, self._divergence)
        if step and self._record.acted(name):
            await self.order.enter(name, is_stored=True)
            return False
        barrier, failures = self._tries.barrier, self.queued.failures
        if verb == "step":
            self._tries.add(name)
            if limit is not None and not self._waits.current(name, verb).tries:
                self.queued.add(name)
        await self.order.enter(name, is_delayed=name in self.delayed.after)
        await self._follow_events(name, verb)
        has_note = name in self.delayed.after or name in self.expired.notes
        if has_note and verb == "step":  # the others act only by their commits
            await outcomes.commit(name, self._waits.current(name, verb))
        if (barrier is not None or failures) and verb in _ACTING:
            await self._wait_for_earlier(name, barrier, failures)
        return True

    async def _follow_events(self, name: str, verb: str) -> None:
        """Keep an unfinished step behind deadlines, stored failures, cancellations and a move."""
        await self._waits.deadlines.wait(name)
        if self._replay.unreached:
            self._divergence.check_required()
        if self._divergence.failures and verb in _ACTING:
            await self._reach_failures(name)
        if not self._has_new_step:
            self._withdraw_skipped(name)
        if self.cancelled.is_used:
            await self._follow_cancelled(name, acts=verb in _ACTING)
        if (
            self._waits.deferral.is_entity_leaving
            and name not in self._record.open_steps
        ):
            await self._leave_to_next_host(name, verb)

    async def _reach_failures(self, name: str) -> None:
        """Hold a branch that has no row back until the failures that may have prevented it."""
        if self._divergence.is_in_method or name in self._record.open_steps:
            return
        began = self._commits.runtime.now()
        while failure := self._divergence.unreached_failure(began):
            await self._waits.wait_for_end(name, failure)
            await self.order.settle(name)

    def _withdraw_skipped(self, name: str) -> None:
        """At the first new step, take those that a deploy has removed out of their limits."""
        if name not in self._record.open_steps:
            self._has_new_step, activation = True, self._commits.tasks.activation
            withdraw_all(activation, self._record, self._replay.unreached)

    async def _follow_cancelled(self, name: str, *, acts: bool) -> None:
        """Store the cancellations so far. A verb that acts also waits for their children."""
        for _ in range(CANCEL_PASSES if acts and self.queued.children else 0):
            await self._commits.loop.checkpoint()
        if self.cancelled.unstored:
            await self._commits.commit(self.cancelled.take())
        if acts and self.cancelled.children:
            self._tries.discard(name)
            await self.cancelled.wait_for_children(name)

    async def _leave_to_next_host(self, name: str, verb: str) -> None:
        """Defer a new try; also a wait that could beat a deferred one, or one about to begin."""
        self._tries.discard(name)
        is_try = verb in ("step", "update")
        for _ in range(0 if is_try else PASSES):
            await self._commits.loop.checkpoint()
        if is_try or self._waits.deferral.has_deferred:
            await self._waits.deferral.defer(name)

    async def _wait_for_earlier(
        self, name: str, barrier: trio.Event | None, failures: int
    ) -> None:
        """Let a compensation wait for the steps that a failure has left behind."""
        if name in self._record.finals:  # they may wait for a timer, which waits for it
            return
        if barrier is not None:
            await self._commits.ask(self._tries.wait, barrier)
        if self.queued.blocks(self._commits.loop.current_task(), failures):
            self._tries.discard(name)
            await self.queued.wait(name, failures)

    def noted(self, name: str, step: Step) -> Step:
        """Return a step that is about to be stored, with the notes that a later run follows."""
        step = self.order.noted(name, step, self._commits.tasks.steps)
        if name in self.delayed.after:
            step = step.noted(after=self.delayed.after[name])
        if name in self.expired.notes:
            step = step.noted(expired=self.expired.notes[name])
        return self._divergence.noted(name, step)

    async def wait_to_return(self, name: str) -> None:
        """Wait until a finished step may return its outcome."""
        if (order := self._record.steps[name].notes.order) is not None:
            await self.order.wait(name)
            self._waits.volatile.release_timers(name)  # a delayed step may need one
            await self.delayed.wait(name, order)
            self._commits.require_alive()
        if not self._replay.unreached:
            await self.admit_code(name)
        self.expired.note_return()
        self.delayed.last_event = self._commits.runtime.now()

    async def admit_code(self, name: str = "") -> None:
        """Wait until the method may go on, up to its next verb.

        It does not wait if that could let a timer win, or would hold up other outcomes.
        """
        admission = self._commits.tasks.activation.host.admission
        if admission.take(self._code):
            self._code.finish()
            return
        must_wait, queued, now = True, self.order.queued, self._commits.runtime.now
        while must_wait and len(queued) <= 1 and not self._waits.volatile.has_timer():
            if is_admitted := await self._waits.wait_in_lane(name, self._code):
                self._code.finish()
            self._commits.require_alive()
            # Cheap and costly code share the lane, so a batch may be too large.
            must_wait = is_admitted and now() > admission.held_after

    def note_failure(self) -> None:
        """Note that a verb raises its failure, so that a compensation may follow."""
        self.cancelled.note_failure()
        self._tries.add_barrier()
        self.queued.watch(self._commits.loop.current_task())
