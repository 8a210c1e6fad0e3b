"""Ends a deadlock that `line_cycles` has found, or holds a run until an operator decides.

A child that skips a queue overlaps with the runs that have begun there, and those may then
write back an old value. So it skips only its own ancestor, the runs of a saga with
`reentrant=True`, runs that have only slept and started their child, or a run that an operator
has retried. Otherwise a step in which the queue's holder awaits a child is held.

Nothing else gives an error to the row of a started child. After a retry the row keeps that
error, but is no longer held. That is the stored permission to overlap, until the child ends.

If several children in one queue are part of deadlocks, they run one after the other. The other
runs keep their order, and wait until those children and the queue's holder have all ended.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.sagas import attempts
from clusterkit.sagas.steps.runner import runner_of
from clusterkit.store.tasks.step_rows import DECLARED, NEVER, OPEN
from clusterkit.text.tasks import retry_hint

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.store.tasks.step_rows import Step

_REMEDY: Final = (
    "`tasks cancel` ends one of the two, and `tasks retry` for this entity lets them overlap; "
    "if that is always safe, write @saga(queue=True, reentrant=True)"
)


def resolve(
    tasks: DurableTasks, turn: Turn, behind: int, ids: list[int], *, may_overlap: bool
) -> bool:
    """Let children skip their queue, or hold the run `behind` until they may.

    If none of the children waits there, that run's hold ends. Returns whether any did.
    """
    records = tasks.records
    holder = records.by_id.get(behind)
    if not holder or records.holder(holder.spec) is not holder or tasks.is_on_standby:
        return False
    children = [one for one in map(records.by_id.get, ids) if one and one.is_in_line]
    if children and not (may_overlap or _allows_overlap(tasks, holder)):
        _hold(tasks, turn, holder, children[0])
        return True
    for name, step in held_steps(holder).items():
        freed = step._replace(retry=0, error_type="", error_message="")
        tasks.steps.save(turn, holder, name, freed)
        search_again(tasks, turn, holder)
    if children:
        records.let_pass(children)
        attempts.open_next(tasks, turn, children[0])
    return bool(children)


def held_steps(run: TaskRecord) -> dict[str, Step]:
    """Return the steps of a run that are held because of a deadlock."""
    return {n: s for n, s in run.open_steps.items() if s.notes.child and s.is_held}


def search_again(tasks: DurableTasks, turn: Turn, run: TaskRecord) -> None:
    """Search for a deadlock from a run's queue, once a turn has committed."""
    turn.after_commit(partial(tasks.recovery.cycles.note_change, tasks, run.spec))


def _allows_overlap(tasks: DurableTasks, holder: TaskRecord) -> bool:
    if holder.spec.is_reentrant or _was_retried(holder):
        return True
    # The holder may itself have skipped the queue, so older runs may still be in progress.
    return all(
        _has_only_waited(run) or _was_retried(run)
        for run in tasks.records
        if run.spec is holder.spec and run.is_admitted and not run.has_ended
    )


def _was_retried(run: TaskRecord) -> bool:
    steps = run.open_steps.values()
    return any(one.notes.child and one.error_type and not one.is_held for one in steps)


def _has_only_waited(run: TaskRecord) -> bool:
    """Return whether a run has only slept, and can do nothing until its one child ends."""
    runner = runner_of(run.run)
    return (
        all(one.verb == "sleep" for one in run.steps.values())
        and sum(one.status != DECLARED for one in run.open_steps.values()) == 1
        and not (runner and runner.tries.open)  # a first try has no row
    )


def _hold(tasks: DurableTasks, turn: Turn, run: TaskRecord, child: TaskRecord) -> None:
    # A run also awaits a cancelled child that reverses its own steps.
    awaited = {
        name: step
        for name, step in run.open_steps.items()
        if step.notes.child and (step.status == OPEN or step.notes.compensates)
    }
    if not awaited or any(s.is_failing for s in awaited.values()):
        return
    name = min(awaited, key=lambda one: awaited[one].status != OPEN)
    text = (
        f"this run waits for {child.label:.300}, which is queued behind it; {_REMEDY}"
    )
    held = awaited[name]._replace(
        status=OPEN, retry=NEVER, error_type="Deadlock", error_message=text
    )
    tasks.steps.save(turn, run, name, held)
    remedy = f"cancel one of the two, or {retry_hint(tasks.activation.name)}"
    fields = {"step": name, "error": f"{held.error_type}: {text}", "remedy": remedy}
    report = partial(tasks.report_task, "step_held", run, held.error_type)
    turn.after_commit(partial(report, level=logging.ERROR, **fields))
