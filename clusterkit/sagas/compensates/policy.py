"""`RequestPolicy`: decides which steps and waits of a run fail, once its saga is asked to end."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import Rejected, StepFailed
from clusterkit.runtime.process.tasks.run import failures_in
from clusterkit.sagas.children import last_wait
from clusterkit.sagas.compensates.verbs import RequestChild, RequestTries
from clusterkit.sagas.lifecycle import HURRY, State
from clusterkit.sagas.limits.step_slot import leave_former_limit
from clusterkit.sagas.steps.end_policy import EndPolicy
from clusterkit.store.tasks.step_rows import FAILED, Step

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.children.child_step import ChildStep
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.sagas.steps.tries import StepTries
    from clusterkit.sagas.task_record import TaskRecord

_WAITS: Final = "sleep", "until"


class RequestPolicy(EndPolicy):
    """Tracks the steps and waits of one run of a saga with `compensates=True`."""

    step_class: type[StepTries] = RequestTries
    child_class: type[ChildStep] = RequestChild

    def __init__(self, runner: StepRunner) -> None:
        super().__init__(runner)
        self._waits, self._threads = runner.waits, runner.threads
        self._attempt = runner.run.attempt
        # The steps and waits in progress that a request to end may make fail.
        self._interruptible: set[str] = set()
        # The steps that may have had a try which was interrupted.
        self._in_doubt: set[str] = set()
        # The steps and waits that the request to end has made fail.
        self._raised: set[str] = set()
        self._has_failed = self._has_continued_after_request = False

    def __repr__(self) -> str:
        return f"<RequestPolicy level={self._record.asked} raised={len(self._raised)}>"

    async def follow(self, method: Awaitable[Any]) -> Any:
        """Await the saga's method.

        If the method ends with the error that the request to end has caused, and no step or
        wait has begun since that error, the run counts as cancelled.
        """
        try:
            return await method
        except Exception as error:
            if self._has_caused(error):
                if not self._has_continued_after_request:
                    raise self._commits.run.no_turn() from None
                self._commits.run.fails_on_request = True
            raise

    def enter(self, name: str, verb: str, *, is_stop: bool) -> None:
        """Record that a step or wait begins, and whether a request to end may make it fail.

        A step or child that begins after a failure could be a compensation, so a request to
        end does not make it fail.
        """
        self._has_failed |= _is_under_rejection()
        # A `run.sleep` of 0 seconds marks a point where the saga may stop. It fails even if
        # the saga has caught an earlier cancel.
        if is_stop:
            self._interruptible.add(name)
            return
        self._has_continued_after_request |= bool(self._raised)
        if verb in _WAITS and not self._raised:
            self._interruptible.add(name)
        elif verb in ("step", "child") and not self._has_failed:
            self._interruptible.add(name)
            # An interrupted try leaves no row. But only a step that this attempt reaches
            # before it stores its first new outcome can have had such a try.
            is_sure = self._attempt in (1, self._record.progress_attempt)
            is_sure |= bool(self._record.notes_of(name).unbegun)
            if verb == "step" and not is_sure:
                self._in_doubt.add(name)
        elif verb in ("step", "child") and self._record.asked and not self._raised:
            self._report_step_despite_request(name)

    def _report_step_despite_request(self, name: str) -> None:
        """Log that a new step begins although the saga is asked to end."""
        if self._record.acted(name) is None:
            remedy = (
                "after a failure any step may be a compensation, so only a wait ends the "
                "saga; add `await run.sleep(name, 0)` where it may stop"
            )
            self._commits.report("cancel_waits", name, remedy=remedy)

    def is_unbegun(self, name: str) -> bool:
        """Return whether a request to end may fail a step, and the step had no interrupted try."""
        return name in self._interruptible and name not in self._in_doubt

    def leave(self, name: str, *, is_new: bool, is_cancelled: bool) -> None:
        """Record that a step or wait has ended.

        If a step was cancelled, compensations wait for that step's threads.
        """
        work = is_cancelled and is_new and self._threads.work.get(name)
        if work and self._commits.is_alive:
            self._threads.add_barrier(name, work)
        self._interruptible.discard(name)
        self._in_doubt.discard(name)
        if is_new and name in self._record.steps:
            self._record.progress_attempt = self._attempt

    def begin_try(self, name: str) -> bool:
        """Return whether a try may begin.

        If it may, the step is no longer in doubt: this try's outcome supersedes any earlier
        try that was interrupted.
        """
        if self.interrupts(name):
            return False
        self._in_doubt.discard(name)
        return True

    def note_outcome(self, name: str, *, has_failed: bool) -> None:
        """Record a failure, after which a compensation may follow."""
        if has_failed:
            self._has_failed = True
            if self._record.asked and self._record.steps[name].notes.asked:
                self._raised.add(name)

    def interrupts(self, name: str) -> bool:
        """Return whether a request to end makes a step or wait fail now.

        Do not call this while a try of the step is running.
        """
        record = self._record
        if not record.asked or name not in self._interruptible or name in record.steps:
            return False
        step = record.open_steps.get(name)
        if not (step and _has_tried(step)):
            return name not in self._in_doubt
        # `HURRY` takes away the remaining tries, so the step fails with its last error.
        # That does not apply if the step is held, or if its last error used up no try. Nor
        # does it apply if a later try may have been interrupted, since that try may have
        # succeeded.
        if record.asked != HURRY or step.is_held or step.notes.no_try:
            return False
        return name not in self._in_doubt or step.retry > self._commits.clock.now()

    async def interrupt(self, name: str, verb: str) -> bool:
        """Fail a step or wait if the request to end applies; return whether the request applies."""
        if not self.interrupts(name):
            return False
        await leave_former_limit(self._commits, name, None)
        await self._commits.commit(partial(self._store_failure, name, verb))
        return True

    def _store_failure(self, name: str, verb: str, turn: Turn) -> None:
        step = self._waits.current(name, verb).noted(asked=self._record.asked)
        # A step that has been tried may have had its effect, so it keeps its own error.
        if not _has_tried(step):
            step = step._replace(error_type="Cancelled", error_message="")
        # Release 0.4.0 would mistake a failed sleep for a finished one.
        if step.verb == "sleep":
            self._record.bars_old_hosts = True
            self._commits.tasks.rewrite(turn, self._record)
        self._outcomes.save(name, step, turn, status=FAILED, retry=0)

    def _has_caused(self, error: BaseException) -> bool:
        """Return whether an error consists only of failures that the request to end has caused."""
        errors = failures_in(error)
        return bool(errors) and all(
            isinstance(e, StepFailed) and e.step in self._raised for e in errors
        )


def ask_to_end(tasks: DurableTasks, turn: Turn, record: TaskRecord, level: int) -> None:
    """Store a request that a saga end, or raise the request's level, as part of a turn."""
    if level > (status := record.status).asked:
        tasks.set_status(turn, record, status.with_level(level))
        if status.state is State.PARKED:
            tasks.parking.unpark(turn, record)
        turn.after_commit(partial(last_wait.wake_asked, record))


def _is_under_rejection() -> bool:
    """Return whether the calling code is handling a `Rejected`, even one that no step raised."""
    error = sys.exception()
    return error is not None and any(
        isinstance(e, Rejected) for e in failures_in(error)
    )


def _has_tried(step: Step) -> bool:
    return step.verb == "step" and bool(step.tries or step.notes.no_try)
