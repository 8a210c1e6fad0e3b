"""Takes a cancelled saga from its probe through its cleanup; the package's docstring has the order."""

from __future__ import annotations

from functools import partial
from inspect import unwrap
from types import CodeType
from typing import TYPE_CHECKING, Any, cast

from clusterkit.entities.failures import SUSPECT
from clusterkit.sagas import stuck
from clusterkit.sagas.cleanup.blocks import finally_lines
from clusterkit.sagas.cleanup.runner import CleanupRunner
from clusterkit.sagas.lifecycle import CANCELLED, ERASE, HURRY, RUNNING, State
from clusterkit.sagas.steps.commits import ProbeCommits, StepCommits
from clusterkit.sagas.steps.runner import runner_of
from clusterkit.sagas.undo.guard import LAST_TRY
from clusterkit.sagas.undo.leftovers import leftover, log_after, log_all
from clusterkit.sagas.undo.unwinding import give_up_steps
from clusterkit.store.tasks import step_rows
from clusterkit.store.tasks.step_rows import (
    CLEANUP,
    DECLARED,
    END,
    FAILED,
    Step,
    time_after,
)

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.sagas.undo.leftovers import Leftover


def note_cancel(turn: Turn, record: TaskRecord) -> None:
    """Leave out the probe of a saga that a turn cancels, if it has not begun or is stuck."""
    has_begun = record.has_steps or (record.committed and record.committed.attempt)
    if not has_begun or record.status.state is State.STUCK:
        is_in_method = not (record.stuck and record.stuck.verb == "hook")
        if has_begun and is_in_method and not record.is_undoing:
            log_after(turn, _unreplayed(turn.activation.name, record))
        turn.after_undo(partial(setattr, record, "may_clean_up", record.may_clean_up))
        record.may_clean_up = False


def _unreplayed(entity: str, record: TaskRecord) -> list[Leftover]:
    """Return the event for a cancelled saga that cannot be replayed, if it has a `finally`."""
    is_due = record.spec.is_saga and record.may_clean_up
    code = getattr(unwrap(record.spec.function), "__code__", None) if is_due else None
    if code is None or not _has_finally(code):
        return []
    remedy = (
        "it cannot be replayed, so do the work of its steps under `finally` by hand"
    )
    return [leftover("undo_skipped", entity, record, None, remedy)]


def _has_finally(code: CodeType) -> bool:
    """Return whether a function has a `finally`, or one inside it, as for `run.each`."""
    inner = (one for one in code.co_consts if isinstance(one, CodeType))
    return bool(finally_lines(code)) or any(map(_has_finally, inner))


def begin(tasks: DurableTasks, record: TaskRecord, attempt: int) -> Run | None:
    """Start the probe or the cleanup of a cancelled saga; return None if neither is due."""
    if not (record.is_cleaning_up or _needs_probe(record)):
        return None
    spec = record.spec._replace(function=_replay)
    run = tasks.launch(spec, record.key, (), {}, attempt)
    commits = StepCommits if record.is_cleaning_up else ProbeCommits
    run.steps = runner = CleanupRunner(commits(tasks, record, run))
    tasks.activation.runtime.spawn(runner.watch)
    return run


async def _replay(server: object, run: Run) -> None:
    runner = cast("CleanupRunner", run.steps)

    def start() -> Any:
        args, kwargs = runner.record.decode(runner.tasks.activation.host.store)
        return runner.record.spec.function(server, run, *args, **kwargs)

    await runner.follow(start)


def _needs_probe(record: TaskRecord) -> bool:
    status = record.status
    if not (record.spec.is_saga and record.may_clean_up and record.has_begun):
        return False
    if record.stuck and record.stuck.verb == "hook":  # the method is over
        return False
    # The replay may be what kills the hosts.
    if status.deaths >= SUSPECT or status.asked == ERASE:
        return False
    if not record.undoes:
        return status.stored_state == CANCELLED
    has_ended = END in record.steps or record.step(CLEANUP) is not None
    return (record.is_running and record.is_undoing and not has_ended) and not any(
        step.notes.undoes is not None and step.status != DECLARED
        for step in record.all_steps().values()
    )


def is_followed(run: Run, record: TaskRecord) -> bool:
    """Return whether a probe or the undos must follow a run that has ended as cancelled."""
    runner = runner_of(run)
    if runner is None or record.is_wanted:
        return False
    if isinstance(runner, CleanupRunner):
        if not runner.commits.is_probe or runner.has_found or run.is_cut:
            return False
        if runner.is_behind:
            log_all(_unreplayed(runner.tasks.activation.name, record))
        record.may_clean_up = False
        return record.is_running
    if runner.commits.has_cut_cleanup is False:
        rule_out(runner)
    return not (run.is_cut or record.is_running) and _needs_probe(record)


def rule_out(runner: StepRunner) -> None:
    """Leave out the probe after a cancel that has met no cleanup, unless the run was behind."""
    record = runner.record
    if not (record.committed and record.committed.has_cancel):  # it may be rolled back
        return
    # An earlier attempt may have come further, unless this run has come to an unfinished step.
    is_furthest = runner.run.attempt == 1 or runner.cancelled.unstored
    if is_furthest and not (runner.replay.unreached or runner.commits.replays_cancel):
        record.may_clean_up = False


def advance(tasks: DurableTasks, run: Run) -> bool:
    """Store the beginning or the end of a cleanup; return False if the run's hook is due."""
    runner, record = runner_of(run), tasks.records_of_runs[run]
    if not isinstance(runner, CleanupRunner) or record.has_ended:
        return False
    # The turn with the cancel may have been rolled back since the probe began.
    is_due = record.status.has_cancel and record.status.asked != ERASE
    is_beginning = runner.has_found and is_due
    if not is_beginning and (not record.is_running or stuck.bug_of(run) is not None):
        return False
    turn = tasks.begin_turn(run.name)
    if is_beginning:
        record.undoes = True
        status = record.status._replace(stored_state=RUNNING)
        tasks.set_status(turn, record, status.with_level(HURRY))
        give_up_steps(tasks, turn, record)
        for name, step in record.interrupted.items():  # each replay must reach these
            if record.step(name) is None:
                tasks.steps.save(turn, record, name, step.noted(cancelled=None))
        # Like the row `END`, this one is no step of the saga's method.
        row = Step(step_rows.CANCELLED, "end", runner.commits.clock.now())
        tasks.steps.save(turn, record, CLEANUP, row)
    elif record.is_cleaning_up:
        _finish(tasks, turn, record)
    tasks.activation.end(turn)
    run.is_cut = True
    return True


def skip(tasks: DurableTasks, turn: Turn, record: TaskRecord) -> bool:
    """Give up the rest of a cleanup that is in trouble, in a turn; return whether it was.

    As for an undo, a repeated cancel must not drop a healthy cleanup by accident. But a cleanup
    may wait or loop for ever without any failure, so it is in trouble after `LAST_TRY` seconds.
    """
    status, now = record.status, tasks.activation.durables.tables.now()
    failing = [name for name, step in record.open_steps.items() if step.is_retried]
    is_long = now >= time_after(record.open_steps[CLEANUP].began, LAST_TRY)
    if not (failing or is_long or status.deaths or status.state is State.STUCK):
        return False
    runner = runner_of(record.run)
    name = next(iter(failing or (runner.tries.open if runner else ())), None)
    remedy = "the rest of its cleanup will not run; do that work by hand"
    log_after(
        turn, [leftover("undo_skipped", tasks.activation.name, record, name, remedy)]
    )
    _finish(tasks, turn, record)
    tasks.parking.unpark(turn, record)
    if record.run is not None:
        turn.after_commit(record.run.cut)
    return True


def _finish(tasks: DurableTasks, turn: Turn, record: TaskRecord) -> None:
    row = record.open_steps[CLEANUP]._replace(status=FAILED, error_type="Cancelled")
    tasks.steps.save(turn, record, CLEANUP, row)
