"""`TaskResult`: how a public task has ended, in the form that is stored and sent.

This module also truncates the stored error of any task or step, always to the same lengths.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.actors.secrecy import is_secret
from clusterkit.actors.time_limits import raising_line
from clusterkit.durable.encoded_answer import encode_error, error_in
from clusterkit.errors import DecodeError, Rejected, RetryAfter, StepFailed, rebuilt
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.runtime.faults import describe, text_of, ungrouped
from clusterkit.values.rows.result import result_codec

if TYPE_CHECKING:
    from clusterkit.actors.tasks.methods import TaskSpec
    from clusterkit.durable.activation import DurableActivation
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.runtime.runtime import Runtime

MAX_TYPE: Final = 100
MAX_MESSAGE: Final = 500
"""The most characters that are stored of an error's class name, and of its text. They count
towards the `HEADER_BYTES` of a step's row."""

MAX_LINE: Final = 200
"""The most characters that are stored of an error's file and line. The end is kept."""


class TaskResult(NamedTuple):
    """The end of a task.

    Attributes:
        outcome: `done`, `failed` or `cancelled`.
        error_type: The class of its error; "" without one.
        error_message: The text of that error; "" if the task is secret.
        data: The returned value as JSON, or an encoded `Rejected`; otherwise empty.
    """

    outcome: str
    error_type: str
    error_message: str
    data: bytes

    def unwrap(self, runtime: Runtime, spec: TaskSpec, *, is_secret: bool) -> Any:
        """Return what the task has returned.

        Raises:
            Rejected, StepFailed: It has failed, or was cancelled.
            DecodeError: The value does not fit the return annotation.
        """
        if self.outcome == "cancelled":
            raise StepFailed(spec.name, "Cancelled")
        if self.outcome != "done":
            if self.data and isinstance(
                error := error_in(runtime, self.data), Rejected
            ):
                raise error
            raise StepFailed(spec.name, self.error_type, self.error_message)
        if not self.data:
            raise DecodeError(
                f"the task {spec.name} is done, but has left no result: it was not "
                "public on the host where it ended"
            )
        codec = result_codec(spec.function, is_secret=is_secret)
        return spec.with_members(codec.decode(self.data))


def encode_result_or_fail(run: Run) -> bytes:
    """Encode what a successful run has returned. If that is impossible, make the run fail."""
    if run.outcome == "done":
        cls = type(run.tasks.server)
        method = cls._clusterkit_tasks[run.name].function
        try:
            codec = result_codec(method, is_secret=is_secret(cls, run.name))
            return codec.encode(run.result)
        except Exception as error:  # noqa: BLE001 - as if the method had raised it
            run.result = None
            run.fail(error)
    return b""


def failure_of(
    activation: DurableActivation, error: BaseException, *, hides: bool
) -> TaskResult:
    """Return the result for an error. With `hides`, keep only the error's class and `code`."""
    errors, runtime, data = leaves(error), activation.runtime, b""
    error = errors[0] if len(errors) == 1 else ungrouped(error)
    if isinstance(error, Rejected):
        sent = rebuilt(type(error), (), {"code": error.code}) if hides else error
        data = encode_error(runtime, runtime.here, sent)
    return TaskResult("failed", *stored_error(error, is_secret=hides), data)


def stored_line(error: BaseException) -> str | None:
    """Return the file and line of an error, for the note `at`."""
    return (line := raising_line(error)) and text_of(line[-MAX_LINE:])


def stored_error(error: BaseException, *, is_secret: bool) -> tuple[str, str]:
    """Return an error's class name and text. The text is empty if the task `is_secret`."""
    message = "" if is_secret else text_of(error, MAX_MESSAGE)
    if message and isinstance(error, RetryAfter) and error.__cause__ is not None:
        message = text_of(f"{message}, from {describe(error.__cause__)}", MAX_MESSAGE)
    return text_of(type(error).__name__, MAX_TYPE), message
