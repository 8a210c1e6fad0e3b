"""`ExpiredTimers`: lets a timeout around several steps expire at the same place again.

Stored steps return at once, so a later start has time left where the first had none. It would
begin a step that the timeout has ruled out, perhaps after the compensation. So the
first step after such a timer gets the note `expired`.
"""

from __future__ import annotations

from math import ceil
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from clusterkit.entities.durable.tasks.steps.commits import StepCommits
    from clusterkit.entities.durable.tasks.steps.divergence import DivergenceCheck
    from clusterkit.entities.durable.tasks.waits.step_waits import StepWaits

RECHECK: Final = 1.0
"""Seconds after which a step that waits looks at the timers again."""


class ExpiredTimers:
    """The timers of a saga that have fired after a step returned in their time.

    Attributes:
        returned: How many finished steps have returned in this run.
        has_expired: Whether such a timer has fired that no step has noted yet.
        notes: For each new step after one, `returned` and the age of the run in seconds.
    """

    def __init__(
        self, commits: StepCommits, waits: StepWaits, divergence: DivergenceCheck
    ) -> None:
        self._commits, self._waits, self._divergence = commits, waits, divergence
        self._record = record = commits.record
        self.returned = 0
        self.has_expired = False
        self._fired_at = -1  # `returned` when any timer of asyncio last fired
        self.notes: dict[str, list[int]] = {}
        self._scopes: set[trio.CancelScope] = set()  # on trio, those that span a step
        steps = record.all_steps().items()
        self._expected = {
            n: s.notes["expired"] for n, s in steps if "expired" in s.notes
        }

    def __repr__(self) -> str:
        return f"<ExpiredTimers expected={len(self._expected)}>"

    def note_timer(self, *, spans_step: bool) -> None:
        """Note that a timer of asyncio fires."""
        self.has_expired |= spans_step
        self._fired_at = self.returned

    def note_return(self) -> None:
        """Count a finished step. Of concurrent ones, only the last looks for scopes."""
        self.returned += 1
        if len(self._waits.open) == 1 and self._waits.volatile.is_in_timed_scope():
            self._scopes = set(self._waits.volatile.pending_timers())

    async def admit(self, name: str) -> None:
        """Keep a new step back where a timer has expired at an earlier start."""
        self._expected.pop(name, None)
        if self._scopes and not self._waits.open:
            fired = {scope for scope in self._scopes if scope.cancelled_caught}
            self._scopes -= fired
            self.has_expired |= bool(fired)
        if not ((self._expected or self.has_expired) and self._record.spec.is_saga):
            return
        is_own, is_new = self._divergence.is_in_method, not self._record.step(name)
        now = self._commits.tasks.activation.runtime.now
        began = now()
        while is_new and self._is_due(now() - began, is_own=is_own):
            await self._commits.ask(trio.sleep, RECHECK)
            self._commits.require_alive()
        if self.has_expired and (is_own or not self._waits.open):
            self.has_expired = False
            if is_new:
                age = ceil(now() - self._commits.run.began)
                self.notes[name] = [self.returned, age]

    def _is_due(self, waited: float, *, is_own: bool) -> bool:
        notes = self._expected.values()
        if not any(count == self.returned and waited <= age for count, age in notes):
            return False
        spans = (
            one in self._scopes if isinstance(one, trio.CancelScope) else one.spans_step
            for one in self._waits.volatile.pending_timers()
        )
        # A lone branch that a timer has just set off has overtaken the outer timer.
        if is_own or (self._fired_at == self.returned and not self._waits.open):
            return any(spans)
        # A branch may be outside of that timeout, and must not trip one of its own.
        return next(spans, False) and all(spans)
