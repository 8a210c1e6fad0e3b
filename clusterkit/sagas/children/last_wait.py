"""Holds the hook of a task back until its children that clean up have ended."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.sagas import attempts
from clusterkit.sagas.children import outbox
from clusterkit.sagas.lifecycle import CUT, HURRY
from clusterkit.sagas.steps.runner import runner_of

if TYPE_CHECKING:
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.task_record import TaskRecord


def level_at_end(record: TaskRecord) -> int:
    """Return the level for the children that a task leaves open."""
    if record.status.asked and not record.is_running:
        return record.status.asked
    runner = runner_of(record.run)
    return runner.cancelled.level(has_ended=True) if runner else HURRY


def begin(tasks: DurableTasks, run: Run) -> bool:
    """Cancel the children of a method that has ended; return whether its hook must wait."""
    record = tasks.records_of_runs.get(run)
    if record is None or record.has_ended or not record.open_steps:
        return False
    awaited = {
        name
        for name, step in record.open_steps.items()
        if step.notes.compensates and outbox.sent_level(record, step) < CUT
    }
    if not awaited or tasks.gets_stuck(run):  # a bug cancels no child
        return False
    turn, level = tasks.begin_turn(run.name), level_at_end(record)
    if record.is_running and (runner := runner_of(run)):
        # With its cancellations stored, a later start ends in the same way.
        runner.cancelled.take()(turn)
    for name in [*record.open_steps]:
        outbox.cancel_child(turn, record, name, level)
    if record.status.is_open:  # as a suspect, it would bar the tries of its children
        attempts.note_wait(tasks, record, turn, is_for_slot=False)
    tasks.activation.end(turn)
    tasks.room.release(tasks.activation.name, record.id)  # a hook needs no place
    run.awaited_children = awaited
    tasks.note_activity()
    return True


def note_outcome(run: Run, name: str) -> None:
    """Note that the outcome of a child is committed. The last one lets the hook run."""
    if name in run.awaited_children and len(run.awaited_children) == 1:
        interrupt(run)
    run.awaited_children.discard(name)


def interrupt(run: Run) -> None:
    """End the wait, if a run is in it. Unless the run is cut, `begin` then decides anew."""
    if run.awaited_children:
        run.awaited_children = set()
        run.tasks.stopped(run)


def wake_asked(record: TaskRecord) -> None:
    """Let the waits of a run see the new level of its cancel."""
    if record.run is not None:
        interrupt(record.run)
    if (runner := runner_of(record.run)) and runner.commits.is_alive:
        runner.waits.wake()
