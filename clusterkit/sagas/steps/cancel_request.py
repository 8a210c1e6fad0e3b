"""`CancelRequest`: says which verbs of a run fail, once its saga is asked to end.

The failure is stored in the step's row like any other. So a later start needs no timing to
repeat it, and the saga takes a path that a failed step could have led it to anyway.

    debit ── credit ──────────────────►   asked during `credit`: its try ends, and stands
    debit ─┬ credit: Cancelled ─ refund   asked during `debit`: `credit` never begins
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final

from clusterkit.errors import Rejected, StepFailed
from clusterkit.runtime.process.tasks.run import failures_in
from clusterkit.sagas.lifecycle import HURRY
from clusterkit.store.tasks.step_rows import FAILED, Step

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.task_record import TaskRecord

_WAITS: Final = "sleep", "until"


class CancelRequest:
    """Follows the verbs of one run of a saga that compensates."""

    def __init__(self, tasks: DurableTasks, record: TaskRecord, attempt: int) -> None:
        self._tasks = tasks
        self._record = record
        self._attempt = attempt
        self._exposed: set[str] = set()  # the open verbs that a request may end
        self._in_doubt: set[str] = set()  # the steps that may have had a cut try
        self._raised: set[str] = set()  # the verbs that it has ended
        self._has_failed = self._has_gone_on = False

    def __repr__(self) -> str:
        return f"<CancelRequest level={self._record.asked} raised={len(self._raised)}>"

    def add_stop(self, name: str) -> None:
        """Note a `sleep` of 0 seconds. It fails even if the saga has caught an earlier cancel."""
        self._exposed.add(name)

    def enter(self, name: str, verb: str) -> None:
        """Note that a verb begins. After a failure, a step or child may be a compensation."""
        self._has_failed |= _is_under_rejection()
        if name in self._exposed:  # see `add_stop`
            return
        self._has_gone_on |= bool(self._raised)
        if verb in _WAITS and not self._raised:
            self._exposed.add(name)
        elif verb in ("step", "child") and not self._has_failed:
            self._exposed.add(name)
            # A try that was cut has left no row. It can only be that of a step which this
            # attempt reaches before its first new outcome.
            is_sure = self._attempt in (1, self._record.progress_attempt)
            is_sure |= "unbegun" in self._record.notes_of(name)
            if verb == "step" and not is_sure:
                self._in_doubt.add(name)
        elif verb in ("step", "child") and self._record.asked and not self._raised:
            self._report_passed(name)

    def _report_passed(self, name: str) -> None:
        if self._record.acted(name) is None:
            remedy = (
                "after a failure any step may be a compensation, so only a wait ends the "
                "saga; add `await run.sleep(name, 0)` where it may stop"
            )
            self._tasks.report_task(
                "cancel_waits", self._record, step=name, remedy=remedy
            )

    def is_unbegun(self, name: str) -> bool:
        """Return whether a request may end a step, and no try of it can have been cut."""
        return name in self._exposed and name not in self._in_doubt

    def leave(self, name: str, *, is_new: bool) -> None:
        """Note that a verb has ended."""
        self._exposed.discard(name)
        self._in_doubt.discard(name)
        if is_new and name in self._record.steps:
            self._record.progress_attempt = self._attempt

    def begin_try(self, name: str, now: int) -> bool:
        """Return whether a try may begin. Its outcome then ends any doubt."""
        if self.ends(name, now):
            return False
        self._in_doubt.discard(name)
        return True

    def note_failure(self, name: str) -> None:
        """Note that a verb raises its failure."""
        self._has_failed = True
        if self._record.asked and "asked" in self._record.steps[name].notes:
            self._raised.add(name)

    def ends(self, name: str, now: int) -> bool:
        """Return whether an open verb, which is in no try, has to fail now."""
        record = self._record
        if not record.asked or name not in self._exposed or name in record.steps:
            return False
        step = record.open_steps.get(name)
        if not (step and _has_tried(step)):
            return name not in self._in_doubt
        # A hurry takes the tries that are left. So what uses no try cannot end the step,
        # and neither can a try that may have been cut since its last error.
        if record.asked != HURRY or step.is_held or "no_try" in step.notes:
            return False
        return name not in self._in_doubt or step.retry > now

    def failed(self, step: Step, turn: Turn) -> Step:
        """Return the step of a verb that it `ends`, for a turn that stores it."""
        step = step.noted(asked=self._record.asked)
        if not _has_tried(step):  # or else it may have acted, and keeps its error
            step = step._replace(error_type="Cancelled", error_message="")
        if step.verb == "sleep":  # release 0.4.0 would take it for done
            self._record.bars_old_hosts = True
            self._tasks.rewrite(turn, self._record)
        return step._replace(status=FAILED, retry=0)

    def ends_as_cancelled(self, error: BaseException) -> bool:
        """Return whether the request has ended the method, and no step has followed."""
        return not self._has_gone_on and self.has_caused(error)

    def has_caused(self, error: BaseException) -> bool:
        """Return whether an error only has the failures of verbs that the request has ended."""
        errors = failures_in(error)
        return bool(errors) and all(
            isinstance(e, StepFailed) and e.step in self._raised for e in errors
        )


def _is_under_rejection() -> bool:
    """Return whether the calling code handles a `Rejected`, which no verb need have raised."""
    error = sys.exception()
    return error is not None and any(
        isinstance(e, Rejected) for e in failures_in(error)
    )


def _has_tried(step: Step) -> bool:
    return step.verb == "step" and bool(step.tries or "no_try" in step.notes)
