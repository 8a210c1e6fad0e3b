"""The tries of an `update` and an `until`. Each is a turn of its entity.

The function runs in the task, as the block of `run.turn()` does. But its errors only undo
the turn, and so does a cancellation. A condition that stays false does not wait for the store.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from clusterkit.actors.callables import result_of
from clusterkit.actors.turn import current_turn
from clusterkit.durable import dispatch
from clusterkit.errors import Rejected
from clusterkit.runtime.faults import is_final_rejection
from clusterkit.runtime.process.tasks.turn import TaskTurn
from clusterkit.sagas.steps.arguments import copies_of
from clusterkit.sagas.steps.function import with_function
from clusterkit.sagas.steps.quota import refusal_of
from clusterkit.sagas.steps.step_try import StepTry
from clusterkit.sagas.waits.conditions import Condition, is_missing_fact
from clusterkit.store.tasks.step_rows import TIMED_OUT, Step

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.runner import StepRunner


@dataclass(eq=False, repr=False)
class TurnTry:
    """A try of an update, or of a `condition`. One that is not over then awaits a change."""

    runner: StepRunner
    name: str
    step: Step
    function: Callable[..., Any]
    args: Sequence[Any]
    condition: Condition | None = None

    async def try_and_store(self) -> None:
        """Call the function in a turn, which also stores its outcome."""
        runner = self.runner
        # A new deadline is stored only if it comes from a steady time.
        is_new = self.step.deadline and self.name not in runner.record.open_steps
        self._is_valid = runner.commits.clock.is_steady or not is_new
        await StepTurn(self).call()

    async def call(self, turn: Turn) -> bytes | None:
        """Return the encoded result.

        That is None if a condition does not hold or is outrun, or if an update comes too late.
        """
        runner, name = self.runner, self.name
        if runner.passed.is_used and runner.passed.is_late(name):
            return None
        with StepTry(runner, name, self.step):
            codec = runner.outcomes.codec_for(self.step.verb, self.function)
            try:
                args = copies_of(self.args) if runner.run.spec.is_saga else self.args
                value = await result_of(self.function(*args))
            except LookupError as error:
                if not (self.condition and is_missing_fact(error)):
                    raise
                value = None
            if self.condition and not value:
                return None
            result = codec.encode(value)
            full = name in runner.quota.reserved and refusal_of(runner.record, result)
            if full:
                raise full
        if not self.condition:
            if len(runner.waits.open) == 1:  # on trio, it looks at each branch
                runner.waits.volatile.hold_timers(name)
            return result
        taking, is_branch = runner.precedence.taking, not runner.divergence.is_in_method
        may_keep = await taking.may_keep(name, turn, is_branch=is_branch)
        return result if may_keep else None

    def conclude(self, turn: Turn, outcome: bytes | BaseException | None) -> None:
        """Let the turn store what `call` has returned or raised, after any undo."""
        runner, name, step = self.runner, self.name, self.step
        condition, waiting = self.condition, step._replace(retry=0)
        is_over = isinstance(outcome, bytes) or (
            isinstance(outcome, Rejected) and is_final_rejection(outcome)
        )
        if not isinstance(outcome, bytes):
            runner.waits.volatile.release_timers(name)
        if condition and name in runner.precedence.taking.outrun:
            runner.tasks.parking.conditions.discard(condition)
            return
        if not (self._is_valid or is_over) or (outcome is None and not condition):
            pass  # the try is repeated when the time is steady, or the timer has ended
        elif outcome is not None:
            noted = with_function(step, self.function, runner.tasks.server)
            runner.outcomes.conclude(name, noted, outcome, turn)
        elif runner.commits.clock.is_steady and runner.waits.has_passed(name, step):
            runner.outcomes.save(name, waiting._replace(status=TIMED_OUT), turn)
        elif waiting != runner.record.open_steps.get(name):
            runner.outcomes.save(name, waiting, turn)
        if condition and name in runner.waits.open:
            runner.tasks.parking.conditions.discard(condition)
            if name not in runner.record.steps:
                false_try = StepTry(runner, name, step) if outcome is None else None
                runner.tasks.parking.conditions.add(condition, false_try)


class StepTurn(TaskTurn):
    """The turn of a try. It keeps the function's changes only if that has a result."""

    _turn: Turn

    def __init__(self, turn_try: TurnTry) -> None:
        commits, condition = turn_try.runner.commits, turn_try.condition
        super().__init__(commits.run)
        self._commits, self._try = commits, turn_try
        # Its place in the mailbox, if it has one already.
        self._reservation = condition.reservation if condition else None
        self._outcome: bytes | BaseException | None = None
        self._has_outcome = False
        self._is_gated = True
        self._settled = commits.new_event()

    async def call(self) -> None:
        """Run the function in the turn, and wait until the store confirms that."""
        await self.__aenter__()
        current_turn.set(self._turn)
        try:
            try:
                self._outcome = await self._try.call(self._turn)
            except BaseException as error:  # a failed try, or a cancellation
                if not self.run.is_failure(error):
                    raise
                self._outcome = error
            self._has_outcome = True
        finally:
            current_turn.set(None)
            await self.__aexit__(None, None, None)
        await self._commits.wait_for(self._settled)
        if self._is_gated:
            self._commits.note_current()

    def _queue(self) -> None:
        if self._reservation is None:
            super()._queue()
        else:
            self._reservation.fill(self._take_turn)
            self._reservation = None

    async def run_block(self) -> None:
        """Let the function run, and queue its turn for the commit."""
        if (turn := self._commits.begin_turn(self._settled)) is None:
            self.refuse()
            return
        self._turn = turn
        await super().run_block()
        if isinstance(self._outcome, bytes):
            try:
                await dispatch.finish(turn)
            except Exception as error:  # noqa: BLE001 - the state cannot be stored
                self._outcome = error
        if not isinstance(self._outcome, bytes):
            dispatch.undo(turn)
        if self._has_outcome:
            self._try.conclude(turn, self._outcome)
            self._is_gated = self._outcome is not None or turn.has_effects
        self._outcome = None  # the traceback of an error holds this object
        if self._is_gated:
            turn.activation.end(turn)
        else:
            turn.activation.leave(turn)
            self._settled.set()
