"""`StoredSteps`: the steps of one entity's tasks, and what wakes those that wait.

A task that only waits is *parked* when its entity goes idle. Its method is cancelled, its
record gets the state `PARKED`, and an alarm stands for its first deadline. It starts from its
top again when the alarm is due, or when a turn changes what its conditions may read. That
turn's own commit unparks it, so a host that dies cannot lose the wake-up.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.entities.durable.answers.statements import ANSWERED, FORGOTTEN
from clusterkit.entities.durable.tasks.statements import (
    STEPS,
    STEPS_DELETED,
    TASK_RECORDS,
)
from clusterkit.entities.durable.turn import Turn
from clusterkit.errors import DecodeError
from clusterkit.store.log_rows import MOVED
from clusterkit.store.step_rows import (
    OPEN,
    Step,
    id_range,
    parse_id,
    parse_step,
    step_id,
)

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

    import trio

    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.tables import Loaded
    from clusterkit.entities.durable.tasks.durable_tasks import DurableTasks
    from clusterkit.entities.durable.tasks.task_record import TaskRecord
    from clusterkit.store.engine import Row
    from clusterkit.store.statements import CommitStatement


class StoredSteps:
    """Loads and writes the steps of one activation, and wakes its conditions.

    Attributes:
        watchers: The events that the next change sets; one for each condition in memory.
        changes: How many turns have woken conditions.
    """

    def __init__(self) -> None:
        self.watchers: dict[trio.Event, None] = {}
        self.changes = 0
        self._parked: list[TaskRecord] = []  # those with a condition
        self._unwritten: dict[TaskRecord, dict[str, Step | None]] = {}  # by row id
        self._rewriting: Turn | None = None  # it writes the state without a change

    def __repr__(self) -> str:
        return f"<StoredSteps watchers={len(self.watchers)} parked={len(self._parked)}>"

    def load(self, records: Mapping[int, TaskRecord], rows: Sequence[Row]) -> None:
        """Give task records their steps, from the rows of `STEPS`."""
        for row_id, data in rows:
            task, name, is_open = parse_id(row_id)
            if (record := records.get(task)) is None:
                continue
            try:
                step = parse_step(data)
            except DecodeError:  # a finished step must not run again
                step = Step(OPEN if is_open else "damaged", "step", 0)
            (record.open_steps if is_open else record.steps)[name] = step
            record.result_bytes += len(step.result)
        self._parked = [
            record
            for record in records.values()
            if record.is_parked and any(map(_is_condition, record.open_steps.values()))
        ]

    def save(self, turn: Turn, record: TaskRecord, name: str, step: Step) -> None:
        """Let the commit of a turn write a step. The turn must end next, without an undo."""
        tasks = _tasks_of(turn)
        rows = self._unwritten.setdefault(record, {})
        rows[step_id(record.id, name, is_open=step.is_open)] = step
        turn.size += len(step.result)
        turn.add_source(tasks)
        if step.is_open:
            record.open_steps[name] = step
        else:
            record.result_bytes += 0 if name in record.steps else len(step.result)
            record.steps[name] = step
            if record.open_steps.pop(name, None) is not None:
                rows[step_id(record.id, name, is_open=True)] = None
        if not record.has_steps:
            tasks.rename(turn, record)
            self._store_state(turn)
        if record.progress is not None and record.progress.is_open:
            tasks.note_progress(turn, record)

    def _store_state(self, turn: Turn) -> None:
        """Let a turn write the state, with the version of this release.

        A raised version then keeps older hosts away. And a key without a state is a
        tombstone, which the store sweeps.
        """
        if not turn.changes_value:
            turn.changes_value, turn.value = True, turn.activation.kept.row
            self._rewriting = turn

    def take_rows(
        self, removed: Container[TaskRecord]
    ) -> dict[CommitStatement, list[Row]]:
        """Return the rows for the commit that begins, which removes some task records."""
        unwritten, self._unwritten = self._unwritten, {}
        rows: dict[CommitStatement, list[Row]] = {ANSWERED: [], FORGOTTEN: []}
        for record, steps in unwritten.items():
            for row_id, step in () if record in removed else steps.items():
                if step is None:
                    rows[FORGOTTEN].append((row_id,))
                else:
                    rows[ANSWERED].append((row_id, step.expires, step.encode()))
        return rows

    def wake_for(self, turn: Turn) -> None:
        """Wake the conditions, if a turn that ends has changed the state or a log."""
        rewriting, self._rewriting = self._rewriting, None
        if not (turn.changes_value and turn is not rewriting) and not any(
            statement is MOVED for statement, _ in turn.rows
        ):
            return
        self.changes += 1
        watchers, self.watchers = self.watchers, {}
        for changed in watchers:
            changed.set()
        parked, self._parked = self._parked, []
        for record in parked:
            _tasks_of(turn).unpark(turn, record)


def remove_orphans(activation: DurableActivation, loaded: Loaded) -> None:
    """Remove the loaded steps that have no task record. Release 0.2.0 deletes only that."""
    tasks = {parse_id(row_id)[0] for row_id, _ in loaded.rows[STEPS]}
    if orphans := tasks.difference(row[0] for row in loaded.rows[TASK_RECORDS]):
        turn = Turn(activation)
        for task in sorted(orphans):
            turn.add(STEPS_DELETED, id_range(task))
        activation.gate.add(turn)


def _is_condition(step: Step) -> bool:
    return step.verb == "until" and step.status == OPEN


def _tasks_of(turn: Turn) -> DurableTasks:
    tasks = turn.activation.tasks
    assert tasks is not None  # noqa: S101 - it owns this object
    return tasks
