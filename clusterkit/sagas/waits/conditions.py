"""`Conditions`: finds the waits of `run.until` that a change may have ended.

One turn calls all conditions of an entity. It is undone, and the store never hears of it. Only
a condition that holds or raises there is woken, and gets a `StepTurn` that decides. That turn
comes next, so that no later message or deadline overtakes the change.

A condition may change the state, and so mislead those after it. So false values count only
if the state is unchanged after them.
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
from clusterkit.runtime.process.loop import CALLBACK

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
    """A place in the mailbox for a turn that a woken task is about to request."""

    def __init__(self) -> None:
        self.decided = trio.Event()
        self._turn: Callable[[], Awaitable[None]] | None = None

    def __repr__(self) -> str:
        return f"<Reservation decided={self.decided.is_set()}>"

    def fill(self, turn: Callable[[], Awaitable[None]]) -> None:
        """Give the place to a turn."""
        self._turn = turn
        self.decided.set()

    async def run(self) -> None:
        """Run the turn, unless its verb ends first."""
        await self.decided.wait()
        if self._turn is not None:
            await self._turn()


class Condition:
    """The function of one `run.until`, with the context variables of its caller.

    Attributes:
        new_event: Makes an event that the caller's loop can await.
        woken: Ends the wait after its last try.
        false_try: That try, if it was false. Otherwise each change wakes it.
        resumes_at_once: Returns whether the entity can afford to wait for its task.
        reservation: The place of its next turn.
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
                if value and iscoroutine(value):  # only its own task can await it
                    value.close()
                return not value
        except ENDS_PROGRAM:
            raise
        except BaseException as error:  # noqa: BLE001 - its own turn reports it
            return is_missing_fact(error)


class Conditions:
    """The conditions of one activation that wait in memory.

    Attributes:
        unchecked: Those that have not seen the last change.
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
        """Forget a condition that has had its turn, or has ended. Others may wait for that."""
        if condition.reservation is not None:
            condition.reservation.decided.set()
            condition.reservation = None
        self._waiting.pop(condition, None)
        self.unchecked.pop(condition, None)
        self._queue_check()

    def note_change(self) -> None:
        """Check all conditions, after the messages that are queued."""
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
                if has_changed:  # it consumes a fact, so the others wait for its turn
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
    state = turn.activation.kept
    value, had_effects = state.value, turn.has_effects or turn.deleted is not None
    dispatch.undo(turn)
    return had_effects or state.value is not value
