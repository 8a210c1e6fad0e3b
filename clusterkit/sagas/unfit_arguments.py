"""Makes a task stuck, instead of beginning it, if its stored arguments do not fit this release.

Decoding runs the application's code, which may kill the host. So the check comes after the
commit that has counted the attempt, and takes that attempt back.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.errors import DecodeError
from clusterkit.runtime.faults import describe
from clusterkit.sagas import stuck
from clusterkit.sagas.lifecycle import RUNNING, TaskEvent
from clusterkit.values.changes.rename_detector import RenamedField

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.task_record import TaskRecord


def may_begin(tasks: DurableTasks, record: TaskRecord) -> bool:
    """Return whether a task may begin. If not, queue the turn that makes it stuck.

    A task that is not a saga and has no steps begins and fails, so that its hook sees the
    error. But a renamed field makes any task stuck.
    """
    activation = tasks.activation
    if record.id > tasks.last_loaded_id or not _needs_arguments(record):
        return True
    try:
        record.spec.check(
            *record.decode(activation.host.store, activation.kind.retired)
        )
    except (DecodeError, TypeError) as error:
        if is_renamed := isinstance(error, RenamedField):
            tasks.report_task("tasks_wait", record, error=describe(error))
        if is_renamed or record.can_be_stuck:
            tasks.queue_turn(_stick, record, error)
            return False
    return True


def _needs_arguments(record: TaskRecord) -> bool:
    """Return whether the method has to run, as of the last commit."""
    status = record.committed
    return bool(status and status.stored_state == RUNNING) and not record.is_undoing


def _stick(
    tasks: DurableTasks, turn: Turn, record: TaskRecord, error: Exception
) -> None:
    # If the task was cancelled meanwhile, that commit begins its undos or its hook.
    is_due = record.is_running and not record.is_undoing
    if is_due and record.status.is_open and record.run is None:
        tasks.apply(turn, record, TaskEvent.WITHDRAW)
        stuck.stick(tasks, turn, record, error, "task")
        tasks.room.release(tasks.activation.name, record.id)
