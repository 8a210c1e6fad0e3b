"""The queue of a task with `queue=True`, which the code calls its *line*.

The line consists of the runs that wait behind the task's current record, the *head*.

A waiting run is only a row in the store; see `store.tasks.line_rows`. The head stores how
many runs wait. The turn that ends a head makes the first waiting run the next head. So a
line uses none of a host's memory or task capacity, and simply stays in the store while its
head is parked or stuck.

Children are an exception: a child has a record from its start, and so does a head that
waits behind a child. These records are parked while they wait; see `task_queues`.

Before a turn reads a line from the store, it waits until the earlier turns have committed.
It finds its own uncommitted changes in `turn.rows`.

If a waiting run is cancelled, or its entity is deleted, its result is `Cancelled`. A run that the
task's hook starts joins the end of the line.
"""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final

from clusterkit.clock import SECOND
from clusterkit.durable.posts.sending import obeys_backlog_limit
from clusterkit.errors import StoreError, TaskRunning
from clusterkit.sagas.lifecycle import TaskEvent
from clusterkit.sagas.statements import DELETED, INSERTED
from clusterkit.sagas.task_outcome import keep_cancelled
from clusterkit.sagas.task_record import NO_LINE, RunQueue, TaskRecord
from clusterkit.store.setup.schema import OUTCOMES
from clusterkit.store.tasks.line_rows import (
    SPAN,
    WAITING_RUNS,
    LineRequest,
    find_run,
    line_of,
    lowest_id,
    run_key_in,
)
from clusterkit.store.tasks.record_rows import PARKED, RUN

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.store.engine import Row

MAX_WAITING: Final = 1000
"""With this many runs waiting, `start` is refused in the handler of a call. Other turns are
never refused, because they have no caller who could try again."""

FIRST_ALARM: Final = 60 * SECOND
LAST_ALARM: Final = 86_400 * SECOND
"""Bounds for the time until the alarm of a queued record fires. Within these bounds, that
time equals the record's age."""


def join(tasks: DurableTasks, turn: Turn, head: TaskRecord, run: TaskRecord) -> None:
    """Store a new run at the end of a task's queue, as part of a turn.

    Raises:
        TaskRunning: The queue is full, and the turn handles a call.
    """
    length, name = head.line.length, run.spec.name
    if length >= MAX_WAITING and obeys_backlog_limit(turn):
        raise TaskRunning(
            f"{length} runs of the task {head.label} wait; start it less often, and see "
            "with `cluster-cli tasks` whether the first one fails"
        )
    names = lowest_id(name, run.key) + run.id, name + RUN, run.key or run.run_key
    turn.add(INSERTED, (*names, PARKED, 0, 0, 0, run.arguments))
    tasks.set_line(turn, head, RunQueue(length + 1, run.id))


def wait_behind(tasks: DurableTasks, turn: Turn, record: TaskRecord) -> None:
    """Park a record until the older runs in its queue have ended, as part of a turn.

    The record gets an alarm, which repeats the deadlock search of `line_cycles`, in case that
    search was lost.
    """
    now = tasks.activation.durables.tables.now()
    pause = min(max(now - record.id, FIRST_ALARM), LAST_ALARM)
    record.alarm = now + pause
    tasks.apply(turn, record, TaskEvent.LINE_UP)
    turn.after_commit(partial(tasks.recovery.alarms.expect, pause / SECOND))


async def advance(tasks: DurableTasks, turn: Turn, head: TaskRecord) -> None:
    """Make the next waiting run the head of the queue, if this turn has ended `head`."""
    if not (head.line.length and head.has_ended):
        return
    try:
        record = await take_next(turn, head)
    except StoreError as error:
        # Treat it as a failed commit, so that the turn runs again.
        tasks.activation.gate.fail(error)
        return
    tasks.set_line(turn, head, NO_LINE)
    if record is not None:
        tasks.add_record(turn, record)


async def take_next(turn: Turn, head: TaskRecord) -> TaskRecord | None:
    """Remove the first run behind `head`, and return a record for it as the new head.

    The count that `head` stores may be wrong. The count is too high if a host whose class
    lacks the task has cancelled a waiting run. A store may also have a count that is too low. So
    the stored rows, and not the count, decide where the queue ends.

    Raises:
        StoreError: The store does not answer, or refuses.
    """
    activation, name = turn.activation, head.spec.name
    await activation.gate.wait_for_ended()
    low, most = lowest_id(name, head.key), 2 + len(_removed_ids(turn))
    entity = activation.kind.name, activation.key
    stored = await activation.durables.tables.lines.submit(
        LineRequest(*entity, low, low + SPAN, name + RUN, head.key, most)
    )
    rows = [r for r in _waiting_runs_in(turn, stored) if line_of(r) == (name, head.key)]
    if not rows:
        return None
    first, *rest = rows
    _remove(turn, [first])
    record = TaskRecord(head.spec, head.key, first[0] % SPAN, first[-1])
    record.run_key = run_key_in(first)
    record.has_key_ids, record.has_run_suffix = bool(record.run_key), True
    length = max(head.line.length - 1, 1) if rest else 0
    record.line = record.stored_line = RunQueue(length, head.line.last_id)
    return record


async def cancel(turn: Turn, is_meant: Callable[[Row], bool]) -> None:
    """Cancel the waiting runs that `is_meant` selects, in a turn. Their hooks do not run.

    Raises:
        StoreError: The store does not answer, or refuses.
    """
    activation = turn.activation
    tables, tasks = activation.durables.tables, activation.tasks
    await activation.gate.wait_for_ended()
    stored = await tables.read(WAITING_RUNS, activation.kind.name, activation.key)
    rows = _waiting_runs_in(turn, stored)
    await _cancel_rows(turn, meant := [row for row in rows if is_meant(row)])
    left = Counter(map(line_of, rows)) - Counter(map(line_of, meant))
    for head in tasks.records if tasks else ():
        if tasks and (length := left[head.spec.name, head.key]) < head.line.length:
            tasks.set_line(turn, head, head.line._replace(length=length))


async def cancel_run(turn: Turn, run: int) -> bool:
    """Cancel one waiting run for an operator; return whether that run was waiting.

    This usually avoids reading the whole queue.

    Raises:
        StoreError: The store does not answer, or refuses.
    """
    activation, tasks = turn.activation, turn.activation.tasks
    await activation.gate.wait_for_ended()
    read = partial(find_run, activation.kind.name, activation.key, run)
    rows, _ = await activation.durables.tables.database.request(read, "read")
    for row in rows:
        heads = tasks.records.under(*line_of(row)) if tasks else []
        # The stored count may be too low, so read all rows to see whether any run is left.
        if any(head.line.length == 1 for head in heads):
            await cancel(turn, lambda one: one[0] % SPAN == run)
            break
        await _cancel_rows(turn, [row])
        for head in heads:
            if tasks and (length := head.line.length):
                tasks.set_line(turn, head, head.line._replace(length=length - 1))
    return bool(rows)


async def _cancel_rows(turn: Turn, rows: list[Row]) -> None:
    keeps_outcomes = await turn.activation.durables.tables.may_write(OUTCOMES)
    _remove(turn, rows)
    for row in rows:
        name, task_key = line_of(row)
        if keeps_outcomes and not task_key:
            keep_cancelled(turn, name, run_key_in(row), row[0] % SPAN)


async def cancel_in(turn: Turn, name: str, key: str) -> None:
    """Cancel waiting runs for a handler. `key` is either a task key, or the key of one run."""

    def is_meant(row: Row) -> bool:
        task, task_key = line_of(row)
        return task == name and key in (task_key, row[2])

    await turn.ask_store(f"self.{name}.cancel()", partial(cancel, turn, is_meant))


def clear(tasks: DurableTasks, turn: Turn) -> None:
    """Empty the queues in a turn that deletes its entity. Call `cancel_stored` afterwards."""
    _remove(turn, _waiting_runs_in(turn, []))
    for head in tasks.records:
        if head.line.length:
            tasks.set_line(turn, head, NO_LINE)


async def cancel_stored(turn: Turn) -> None:
    """Cancel the runs that earlier turns have queued, in a turn that has called `clear`.

    Runs that this turn has queued since the deletion are kept.
    """
    own = {row[0] for row in _waiting_runs_in(turn, [])}
    await cancel(turn, lambda row: row[0] not in own)


def _removed_ids(turn: Turn) -> set[int]:
    return {row[0] for statement, row in turn.rows if statement is DELETED}


def _waiting_runs_in(turn: Turn, stored: list[Row]) -> list[Row]:
    """Return the waiting runs, oldest first, with this turn's own changes applied."""
    removed = _removed_ids(turn)
    added = [row for statement, row in turn.rows if statement is INSERTED]
    rows = (row for row in stored + added if row[0] < 0 and row[0] not in removed)
    return sorted(rows, key=lambda row: row[0])


def _remove(turn: Turn, rows: list[Row]) -> None:
    """Remove waiting runs in a turn.

    One commit cannot both insert and delete a row. So for a run that this same turn has
    queued, the insert is dropped instead.
    """
    ids = {row[0] for row in rows}
    stored = ids.difference(row[0] for row in _waiting_runs_in(turn, []))
    turn.rows = [
        (s, row) for s, row in turn.rows if s is not INSERTED or row[0] not in ids
    ]
    for id_ in sorted(stored):
        turn.add(DELETED, (id_,))
