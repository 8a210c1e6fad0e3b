"""Adds the posts between a parent and its child to their turns.

The first argument of each is the child's task key, which names the parent's step.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.actors.secrecy import is_secret
from clusterkit.entities.durable.posts.post import Content
from clusterkit.entities.durable.posts.sending import add_post
from clusterkit.entities.durable.tasks.task_result import failure_of
from clusterkit.store.tasks.record_rows import Parent
from clusterkit.store.tasks.step_rows import DONE, FAILED, REJECTED, Step

if TYPE_CHECKING:
    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.tasks.task_record import TaskRecord
    from clusterkit.entities.durable.turn import Turn
    from clusterkit.runtime.process.tasks.run import Run

START: Final = "_child_start"
"""Its second argument is an encoded post to the task. So a host that cannot decode that can
still tell the parent."""

CANCEL: Final = "_child_cancel"
"""Its second argument is the name of the task."""

OUTCOME: Final = "_child_outcome"
"""Its second argument is an encoded `Step`."""

WAS_CANCELLED: Final = Step(FAILED, "child", 0, error_type="Cancelled")


def encoded(
    activation: DurableActivation, event: str, parent: Parent, argument: object
) -> bytes:
    """Return the column `data` of such a post."""
    node, args = activation.runtime.name, [parent.key, argument]
    return Content(event, "member", node, {}, args, {}).encode(activation.host.store)


def cancel_child(turn: Turn, record: TaskRecord, name: str) -> None:
    """Let a turn cancel the child that a step waits for, if there is one."""
    if (step := record.open_child(name)) and "cancelled" not in step.notes:
        activation, (entity, task) = turn.activation, step.notes["child"]
        parent = Parent(activation.name, record.id, name)
        add_post(
            turn, entity, activation.name, encoded(activation, CANCEL, parent, task)
        )


def cancel_children(turn: Turn, record: TaskRecord) -> None:
    """Let the turn that ends a task cancel its open children."""
    for name in record.open_steps:
        cancel_child(turn, record, name)


def tell_parent(turn: Turn, parent: Parent | None, outcome: Step) -> None:
    """Let a turn post the outcome of a task, if that has a parent."""
    if parent is not None:
        data = encoded(turn.activation, OUTCOME, parent, outcome.encode())
        add_post(turn, parent.entity, turn.activation.name, data)


def outcome_of(
    activation: DurableActivation, record: TaskRecord, run: Run, result: bytes
) -> Step:
    """Return the outcome of a child's run. A result that cannot be posted fails the run."""
    if (parent := record.parent) is None:
        return WAS_CANCELLED  # nobody gets it
    hides = is_secret(activation.kind.cls, run.name)
    if run.outcome == "done":
        try:
            step = Step(DONE, "child", 0, result=result).noted(secret=hides or None)
            encoded(activation, OUTCOME, parent, step.encode())  # it may be too large
        except Exception as error:  # noqa: BLE001 - it becomes the error of the run
            run.result = None
            run.fail(error)
        else:
            return step
    if run.error is None:
        return WAS_CANCELLED
    return failure(activation, run.error, hides=hides)


def failure(
    activation: DurableActivation, error: BaseException, *, hides: bool
) -> Step:
    """Return `failure_of` as the outcome of a step."""
    _, error_type, message, fault = failure_of(activation, error, hides=hides)
    step = Step(FAILED, "child", 0, error_type=error_type, error_message=message)
    return step._replace(status=REJECTED, result=fault) if fault else step
