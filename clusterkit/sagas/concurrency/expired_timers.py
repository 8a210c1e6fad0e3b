"""`ExpiredTimers`: lets a timeout around several steps expire at the same place again.

    with trio.move_on_after(5) as scope:
        await run.step("pack", pack)              # takes 4 seconds
        with trio.move_on_after(2):
            await run.step("express", express)    # hangs
        await run.step("post", post)
    if scope.cancelled_caught:
        await run.step("refund", refund)

In the first run, the outer timeout expires during `express`, and the saga refunds. In a later
run, `pack` returns at once. So the inner timeout expires first, and the saga would post an
order that it has refunded. To prevent that, `refund` gets the note `expired`, with the number
of steps that had returned. Once that many steps have returned in a later run, the new step
`post` is held back until the outer timeout has expired.

A timer *spans* a step if that step has returned while the timer was pending.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.steps.divergence import DivergenceCheck
    from clusterkit.sagas.waits.step_waits import StepWaits

RECHECK: Final = 1.0
"""Seconds between two checks of the timers, while a step is held back."""


class ExpiredTimers:
    """The timers of a saga that span a step, and have fired.

    Attributes:
        is_used: Whether this run or an earlier one has had such a timer.
        returned: How many finished steps have returned in this run.
        has_expired: Whether such a timer has fired, and no step has the note for it yet.
        notes: The note `expired` for each new step that follows such a timer. It has the
            value of `returned`, and the run's age in seconds. A later run waits no longer
            than that age.
    """

    def __init__(
        self, commits: StepCommits, waits: StepWaits, divergence: DivergenceCheck
    ) -> None:
        self._commits, self._waits, self._divergence = commits, waits, divergence
        self._record = record = commits.record
        self.returned = 0
        self.has_expired = False
        # The value of `returned` when an asyncio timer last fired.
        self._fired_at = -1
        self.notes: dict[str, list[int]] = {}
        # On trio, the cancel scopes that span a step.
        self._scopes: set[trio.CancelScope] = set()
        steps = record.all_steps().items()
        self._expected = {n: s.notes.expired for n, s in steps if s.notes.expired}
        self.is_used = bool(self._expected)

    def __repr__(self) -> str:
        return f"<ExpiredTimers expected={len(self._expected)}>"

    def note_timer(self, *, spans_step: bool) -> None:
        """Record that a timer of asyncio fires."""
        self.has_expired |= spans_step
        self.is_used |= spans_step
        self._fired_at = self.returned

    def note_return(self) -> None:
        """Count a step that returns.

        If no other step or wait is in progress, record the cancel scopes that span the step.
        """
        self.returned += 1
        if len(self._waits.open) == 1 and self._waits.volatile.is_in_timed_scope():
            self._scopes = set(self._waits.volatile.pending_timers())
            self.is_used = True

    async def admit(self, name: str) -> None:
        """Hold a new step back if an earlier run timed out here, or record a new timeout."""
        self._expected.pop(name, None)
        if self._scopes and not self._waits.open:
            fired = {scope for scope in self._scopes if scope.cancelled_caught}
            self._scopes -= fired
            self.has_expired |= bool(fired)
        if not ((self._expected or self.has_expired) and self._commits.is_saga):
            return
        is_own, is_new = self._divergence.is_in_method, not self._record.step(name)
        began = self._commits.now()
        while is_new and self._must_wait(self._commits.now() - began, is_own=is_own):
            await self._commits.ask(trio.sleep, RECHECK)
            self._commits.require_alive()
        if self.has_expired and (is_own or not self._waits.open):
            self.has_expired = False
            if is_new:
                self.notes[name] = [self.returned, self._commits.age()]

    def _must_wait(self, waited: float, *, is_own: bool) -> bool:
        """Return whether a new step must wait for a timer. `is_own` is false in a branch."""
        notes = self._expected.values()
        if not any(count == self.returned and waited <= age for count, age in notes):
            return False
        spans = (
            one in self._scopes if isinstance(one, trio.CancelScope) else one.spans_step
            for one in self._waits.volatile.pending_timers()
        )
        # The method waits for any timer that spans a step. So does a branch, if a timer has
        # just fired and no other step or wait is in progress. That is the case of `post` in
        # the module's example, when `asyncio.wait_for` runs the outer block as a branch.
        if is_own or (self._fired_at == self.returned and not self._waits.open):
            return any(spans)
        # Any other branch may be outside the timeout. A timer that spans no step may belong
        # to that branch, and would fire during the wait. So the branch waits only if all
        # timers span a step.
        return next(spans, False) and all(spans)
