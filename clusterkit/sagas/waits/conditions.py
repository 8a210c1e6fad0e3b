"""`Conditions`: finds the waits of `run.until` that a change may have ended.

After a change, a single trial turn calls all conditions of the entity. That turn is always
rolled back, and never reaches the store. A wait is woken only if its condition is true or
raises in the trial, or if its last try has raised. The wait then gets its own `StepTurn`,
which calls the condition again and decides. If the task can resume at once, that turn runs
next, so that no later message or deadline overtakes the change.

A condition may change the state, and so mislead the conditions that are called after it.
Therefore a batch of false results is trusted only if the state is unchanged afterwards.
"""

from __future__ import annotations

from contextvars import copy_context
from inspect import iscoroutine
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.actors.runner import call_method
from clusterkit.actors.turn import current_turn
from clusterkit.durable import dispatch
from clusterkit.errors import ENDS_PROGRAM, Rejected
from clusterkit.runtime.process.mailbox import CALLBACK

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.actors.runner import Latch
    from clusterkit.durable.activation import DurableActivation
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.step_try import StepTry

PORTION: Final = 500
"""The most conditions that are called before other entities get to run."""


def is_missing_fact(error: BaseException) -> bool:
    """Return whether the error of a condition counts as a false value."""
    return isinstance(error, LookupError) and not isinstance(error, Rejected)


class Reservation:
    """A position in the mailbox, reserved for a turn that a woken task is about to request."""

    def __init__(self) -> None:
        self.decided = trio.Event()
        self._turn: Callable[[], Awaitable[None]] | None = None

    def __repr__(self) -> str:
        return f"<Reservation decided={self.decided.is_set()}>"

    def fill(self, turn: Callable[[], Awaitable[None]]) -> None:
        """Supply the turn that runs at the reserved position."""
        self._turn = turn
        self.decided.set()

    async def run(self) -> None:
        """Run the turn once it is supplied; do nothing if the `run.until` ends first."""
        await self.decided.wait()
        if self._turn is not None:
            await self._turn()


class Condition:
    """The function of one `run.until`, with the context variables of its caller.

    Attributes:
        new_event: Makes an event that the caller's loop can await.
        woken: Set to wake the `run.until` from the wait that follows its last try.
        false_try: The last try, if the condition was false in it. If this is None, every
            change wakes the wait.
        resumes_at_once: Returns whether the task would resume promptly when woken, so that
            the entity can afford to wait for it.
        reservation: The position in the mailbox that is reserved for its next turn.
    """

    def __init__(
        self,
        function: Callable[[], object],
        new_event: Callable[[], Latch],
        resumes_at_once: Callable[[], bool],
    ) -> None:
        self.resumes_at_once = resumes_at_once
        self.reservation: Reservation | None = None
        self.new_event = new_event
        self.woken = new_event()
        self.false_try: StepTry | None = None
        self._function = function
        self._context = copy_context()

    def __repr__(self) -> str:
        return f"<Condition after {self.false_try}>"

    def is_false(self, turn: Turn) -> bool:
        """Call the function in a turn, and return whether its wait simply goes on."""
        return self._context.run(self._is_false, turn)

    def _is_false(self, turn: Turn) -> bool:
        if self.false_try is None or not self.false_try.runner.commits.is_alive:
            return False
        current_turn.set(turn)
        try:
            with self.false_try:
                value = self._function()
                # An async condition can only be awaited by its own task, so wake that task.
                if value and iscoroutine(value):
                    value.close()
                return not value
        except ENDS_PROGRAM:
            raise
        except BaseException as error:  # noqa: BLE001 - its own turn reports it
            return is_missing_fact(error)


class Conditions:
    """The conditions of one activation that wait in memory.

    Attributes:
        unchecked: The conditions that have not been called since the last change.
    """

    def __init__(self, activation: DurableActivation) -> None:
        self.unchecked: dict[Condition, None] = {}
        self._activation = activation
        self._waiting: dict[Condition, None] = {}
        self._is_queued = False

    def __repr__(self) -> str:
        return f"<Conditions waiting={len(self._waiting)}>"

    def add(self, condition: Condition, false_try: StepTry | None) -> None:
        """Let a condition wait for the next change."""
        condition.woken, condition.false_try = condition.new_event(), false_try
        self._waiting[condition] = None

    def discard(self, condition: Condition) -> None:
        """Forget a condition that has had its turn or has ended, and resume checking the others."""
        if condition.reservation is not None:
            condition.reservation.decided.set()
            condition.reservation = None
        self._waiting.pop(condition, None)
        self.unchecked.pop(condition, None)
        self._queue_check()

    def note_change(self) -> None:
        """Queue a check of all conditions, behind the messages that are already in the mailbox."""
        self.unchecked = self._waiting.copy()
        self._queue_check()

    def _queue_check(self) -> None:
        if self.unchecked and not self._is_queued:
            self._is_queued = True
            self._activation.queue_callback(self._check, "until")

    async def _check(self) -> None:
        activation, rest, size = self._activation, list(self.unchecked), PORTION
        self._is_queued = False
        turn = activation.begin([CALLBACK, None, "until"])
        following: list[Callable[[], Awaitable[None]]] = []
        while portion := rest[:size]:
            n = call_method(activation.server, self._count_false, turn, portion)
            has_changed = _undo(turn)
            if n < len(portion):
                if reservation := self._wake(portion[n]):
                    following.append(reservation.run)
                # If the state has changed, this condition may be consuming what the others
                # wait for. So check the others only after this condition's own turn.
                if has_changed:
                    if reservation:
                        self._is_queued = True
                        following.append(self._check)
                    break
            if has_changed and n > 1:
                size = n // 2
            else:
                for condition in portion[:n]:
                    self.unchecked.pop(condition, None)
                del rest[: min(n + 1, size)]
                size = 1 if has_changed else min(2 * size, PORTION)
            if rest:
                await trio.lowlevel.checkpoint()
        activation.leave(turn)
        for callback in reversed(following):
            activation.mailbox.put_first([CALLBACK, callback, "until"])

    def _count_false(self, turn: Turn, portion: list[Condition]) -> int:
        """Return how many conditions come before the first that needs its own turn."""
        for n, condition in enumerate(portion):
            if condition in self.unchecked and not condition.is_false(turn):
                return n
        return len(portion)

    def _wake(self, condition: Condition) -> Reservation | None:
        del self._waiting[condition], self.unchecked[condition]
        condition.woken.set()
        if condition.resumes_at_once():
            condition.reservation = Reservation()
        return condition.reservation


def _undo(turn: Turn) -> bool:
    """Undo a turn, and return whether it had changed anything."""
    had_effects = turn.has_effects or turn.deleted is not None
    return dispatch.undo(turn) or had_effects
