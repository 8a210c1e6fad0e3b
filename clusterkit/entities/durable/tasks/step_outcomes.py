"""Turns the result or the error of a try into a stored step, and reads it back."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from clusterkit.entities.durable.encoded_answer import encode_error, error_in
from clusterkit.entities.durable.tasks.step_log import report_step
from clusterkit.entities.durable.tasks.step_waits import LONGEST_PAUSE, SECOND
from clusterkit.entities.retry_pause import retry_pause
from clusterkit.errors import (
    DecodeError,
    EncodeError,
    KeyReused,
    Rejected,
    StepFailed,
    rebuilt,
)
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.faults import is_final_rejection, text_of, ungrouped
from clusterkit.store.step_rows import (
    CANCELLED,
    DONE,
    FAILED,
    MAX_MESSAGE,
    MAX_TYPE,
    NEVER,
    OPEN,
    REJECTED,
    TIMED_OUT,
    Step,
)
from clusterkit.wire.state.result import MAX_RESULT, result_codec

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.entities.durable.tasks.step_runner import StepRunner
    from clusterkit.entities.durable.turn import Turn


def conclude(
    runner: StepRunner,
    name: str,
    step: Step,
    outcome: bytes | BaseException,
    turn: Turn,
    *,
    is_final: bool = False,
) -> None:
    """Store the result or the error of a try."""
    if name in runner.holds:
        hold(runner, name, step, runner.holds.pop(name), turn)
        return
    is_full = runner.record.result_bytes >= MAX_RESULT  # by steps beside this one
    if is_full and step.verb == "step" and isinstance(outcome, bytes):
        outcome = EncodeError(
            f"the task has {MAX_RESULT >> 20} MiB of results already; keep their "
            "content elsewhere, and return references"
        )
    if isinstance(outcome, bytes):
        save(runner, name, step._replace(status=DONE, retry=0, result=outcome), turn)
        return
    errors = leaves(outcome)
    error = errors[0] if len(errors) == 1 else ungrouped(outcome)
    step = with_error(runner, step, error)
    if isinstance(error, Rejected) and is_final_rejection(error):
        if runner.is_secret:
            error = rebuilt(type(error), (), {"code": error.code})
        fault = encode_error(runner.runtime, runner.runtime.here, error)
        step = step._replace(status=REJECTED, result=fault)
    elif is_final or any(isinstance(each, KeyReused) for each in errors):
        step = step._replace(status=FAILED)
    else:
        pause = retry_pause(step.tries, runner.runtime.kernel.rng, LONGEST_PAUSE)
        step = step._replace(retry=runner.clock.now() + round(pause * SECOND))
    save(runner, name, step, turn, error)


def hold(
    runner: StepRunner, name: str, step: Step, error: BaseException, turn: Turn
) -> None:
    """Store that a step waits for an operator. Its task does not see the error."""
    step = with_error(runner, step, error)._replace(retry=NEVER)
    save(runner, name, step, turn, error)


def with_error(runner: StepRunner, step: Step, error: BaseException) -> Step:
    """Return a step with one more failed try."""
    return step._replace(
        tries=step.tries + 1,
        retry=0,
        error_type=text_of(type(error).__name__, MAX_TYPE),
        error_message="" if runner.is_secret else text_of(error, MAX_MESSAGE),
    )


def save(
    runner: StepRunner,
    name: str,
    step: Step,
    turn: Turn,
    error: BaseException | None = None,
) -> None:
    """Let a turn store a step; `error` is that of the try before it."""
    if not runner.record.has_ended:  # or this turn has deleted the entity
        step = step._replace(took=max(runner.clock.now() - step.began, 0))
        runner.tasks.steps.save(turn, runner.record, name, step)
        turn.after_commit(partial(report_step, runner, name, step, error))


def decode(
    runner: StepRunner, name: str, verb: str, function: Callable[..., Any]
) -> tuple[Any, Exception | None]:
    """Return the result and the error of a finished step."""
    step, hides = runner.record.steps[name], runner.is_secret
    if step.status == DONE:
        codec = result_codec(function, is_secret=hides, needs_annotation=verb == "step")
        return codec.decode(step.result), None
    if step.status == FAILED:
        return None, StepFailed(name, step.error_type, step.error_message)
    if step.status == TIMED_OUT and verb == "until":
        return None, None
    if step.status == REJECTED and step.result[1:]:
        error = error_in(runner.runtime, step.result)
        if isinstance(error, Rejected):
            return None, error
    raise DecodeError(f"run.{verb} cannot read a {step.verb} that is {step.status}")


def leave(runner: StepRunner, name: str, turn: Turn) -> None:
    """Note that the task has stopped waiting for a step; its deadline stays."""
    if (step := runner.record.open_steps.get(name)) and step.status == OPEN:
        save(runner, name, step._replace(status=CANCELLED), turn)


def store_again(runner: StepRunner, name: str, turn: Turn) -> None:
    """Let a turn note that a finished step can be read again."""
    runner.tasks.steps.save(turn, runner.record, name, runner.record.steps[name])
