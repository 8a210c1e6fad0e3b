"""`DurableTasks`: ties the tasks of one activation to its commits.

    start ──commit──► the method runs ──► the hook, as a turn ──commit──► no record

A turn only changes task records, and undoing the turn restores them. Tasks start and
stop when such a change is committed.

The records with the same task name and key form a queue: a task begins when the one
before it is over. An attempt is *open* from the turn that counts it until a turn notes
its end. It is opened only when it has nothing left to wait for but that turn's commit.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.runner import run_method
from clusterkit.actors.tasks import ATTEMPTS
from clusterkit.entities.durable import outcome
from clusterkit.entities.durable.answers.call_attempt import message_id
from clusterkit.entities.durable.intents import OF_HOOK, Intent
from clusterkit.entities.durable.tasks.parking import Parking
from clusterkit.entities.durable.tasks.step_runner import StepRunner
from clusterkit.entities.durable.tasks.stored_steps import StoredSteps
from clusterkit.entities.durable.tasks.task_record import (
    CANCELLED,
    RUNNING,
    TaskProgress,
    TaskRecord,
    attempt_of,
    gave_up,
    progress_of,
    rows_for,
)
from clusterkit.entities.durable.tasks.task_turn import DurableTaskTurn
from clusterkit.entities.durable.turn import Turn
from clusterkit.entities.retry_pause import LONGEST_PAUSE
from clusterkit.errors import DecodeError, Stale, TaskRunning
from clusterkit.logs import log
from clusterkit.runtime.process.loop import CALLBACK
from clusterkit.runtime.process.task_run import Run
from clusterkit.runtime.process.tasks import Tasks
from clusterkit.store.rows import check_text
from clusterkit.store.step_rows import HOOK, OPEN, PARKED, Step, task_name
from clusterkit.wire.state.rename_detector import RenamedField

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from clusterkit.actors.server import GenServer
    from clusterkit.actors.tasks import TaskSpec
    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.tasks.task_record import Arguments
    from clusterkit.entities.durable.tasks.task_recovery import TaskRecovery
    from clusterkit.store.engine import Row
    from clusterkit.store.statements import CommitStatement

logger = logging.getLogger("clusterkit.entities")

MAX_QUEUED: Final = 1000
"""Maximum number of records with the same task name and key. The queue can grow,
because each hook takes a commit of its own, while many starts share one."""


class DurableTasks(Tasks):
    """The tasks of one activation. It also supplies their rows to each commit.

    Attributes:
        activation: The entity.
        records: All task records, by id.
        records_of_runs: The record of each run that is not finished.
        steps: The stored steps of the tasks.
        parking: Parks and wakes the tasks that wait.
        unknown_ids: The ids of the stored records for which the class has no task.
    """

    def __init__(self, activation: DurableActivation, server: GenServer) -> None:
        super().__init__(activation, server)
        self.activation = activation
        self._queues: dict[str, dict[str, list[TaskRecord]]] = {}  # by name and key
        self.records: dict[int, TaskRecord] = {}
        self.steps = StoredSteps()
        self.parking = Parking(activation)
        self.records_of_runs: dict[Run, TaskRecord] = {}
        self._changes: dict[Turn, dict[TaskRecord, TaskProgress | None]] = {}
        self.unknown_ids: list[int] = []
        self._last_id = 0
        self._is_closing = False
        # The version that was loaded, while the tasks are left to another host.
        self._standby_version: int | None = None

    @property
    def recovery(self) -> TaskRecovery:
        """What the durable tasks of this kind share on the host."""
        return self.activation.durables.task_recoveries[self.activation.kind.name]

    def has_records(self) -> bool:
        """Return whether a task was started, and its end is not committed."""
        return any(self._queues.values())

    def is_working(self) -> bool:
        """Return whether a task works, or awaits its commit or hook; not one that has crashed."""
        runs = (run for run in self.runs if not run.is_waiting)
        return any(not run.is_cut and not run.is_reported for run in runs) or any(
            not record.spec.durable and record.run is None and record.is_running
            for record in self._records()
        )

    def _records(self) -> Iterator[TaskRecord]:
        for queues in self._queues.values():
            for queue in queues.values():
                yield from queue

    def _queue_of(self, spec: TaskSpec, key: str) -> list[TaskRecord]:
        return self._queues.get(spec.name, {}).get(key, [])

    def _latest_record(self, spec: TaskSpec, key: str) -> TaskRecord | None:
        queue = self._queue_of(spec, key)
        return queue[-1] if queue and queue[-1].is_running else None

    # What the code of the entity uses.

    def is_running(self, spec: TaskSpec, key: str) -> bool:
        """Return whether the turns so far have started a task, and not ended it."""
        return self._latest_record(spec, key) is not None

    def keys(self, spec: TaskSpec) -> tuple[str, ...]:
        """Return the keys for which `is_running` holds."""
        queues = self._queues.get(spec.name, {})
        return tuple(key for key, queue in queues.items() if queue[-1].is_running)

    async def start(
        self, spec: TaskSpec, key: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> None:
        """Let the start of a task join the turn; see `KeyedTask.start`."""
        activation = self.activation
        turn = activation.writing_turn(self.server, f"self.{spec.name}.start()")
        self.require_startable(spec, key)
        if len(queue := self._queue_of(spec, key)) >= MAX_QUEUED:
            raise TaskRunning(
                f"{len(queue)} cancelled runs of the task {queue[0].label} wait for their "
                "hooks; start and cancel it less often"
            )
        arguments: bytes | Arguments = args, kwargs
        if spec.durable:
            key = check_text(key, "the key of a durable task")
            arguments = activation.host.store.encode([[*args], {**kwargs}])
            turn.size += len(arguments)
        elif args or kwargs:
            turn.shares_state = True
        self._last_id = max(self._last_id + 1, activation.durables.tables.now())
        record = TaskRecord(spec, key, self._last_id, arguments)
        self._add(record)
        turn.after_undo(partial(self._drop, record))
        self.change(turn, record, TaskProgress(is_new=spec.attempts < ATTEMPTS))
        self._open_next(turn, queue or [record])

    async def cancel(self, spec: TaskSpec, key: str) -> None:
        """Let the cancellation of a task join the turn; see `KeyedTask.cancel`."""
        turn = self.activation.writing_turn(self.server, f"self.{spec.name}.cancel()")
        if (record := self._latest_record(spec, key)) is not None:
            self.cancel_record(turn, record)

    def cancel_record(self, turn: Turn, record: TaskRecord) -> bool:
        """Let a turn cancel a task; return whether it was running."""
        if record.progress is None or not record.is_running:
            return False
        self.change(turn, record, record.progress.cancelled())
        self.open_attempt(turn, record)
        return True

    def turn(self, run: Run) -> DurableTaskTurn:
        """Return the block of `run.turn()`."""
        return DurableTaskTurn(self, run)

    def clear(self, turn: Turn) -> None:
        """Let a turn remove the tasks without their hooks. `deletion` removes unknown ones."""
        for record in self._records():
            if record.progress is not None:
                self.change(turn, record, None)

    def move_volatile(self, old: Turn, new: Turn) -> None:
        """Move the starts of the tasks that are not durable from one turn to another."""
        changes = self._changes.get(old, {})
        for record in [record for record in changes if not record.spec.durable]:
            self.change(new, record, changes.pop(record))

    def forget(self, turn: Turn) -> None:
        """Forget the tasks that a turn has started, since it will never be committed."""
        for record in self._changes.pop(turn, ()):
            self._drop(record)

    # Task records in turns and commits.

    def _add(self, record: TaskRecord) -> None:
        self.records[record.id] = record
        self._queues.setdefault(record.spec.name, {}).setdefault(record.key, []).append(
            record
        )

    def _drop(self, record: TaskRecord) -> None:
        queue = self._queue_of(record.spec, record.key)
        queue.remove(record)
        del self.records[record.id]
        if not queue:
            del self._queues[record.spec.name][record.key]

    def change(
        self, turn: Turn, record: TaskRecord, progress: TaskProgress | None
    ) -> None:
        """Let a turn give a record new progress, or remove it with None."""
        if turn not in self._changes:
            self._changes[turn] = {}
            turn.after_undo(partial(self._changes.pop, turn))
            turn.after_commit(partial(self._confirm, turn))
        self._changes[turn][record] = progress
        turn.after_undo(partial(setattr, record, "progress", record.progress))
        record.progress = progress
        if record.spec.durable:
            turn.add_source(self)

    def take_rows(
        self, turns: Sequence[Turn]
    ) -> Mapping[CommitStatement, Sequence[Row]]:
        """Return the rows for a commit of these turns."""
        changes: dict[TaskRecord, TaskProgress | None] = {}
        for turn in turns:
            changes.update(self._changes.get(turn, ()))
        removed = {record for record, progress in changes.items() if progress is None}
        return rows_for(changes) | self.steps.take_rows(removed)

    def _confirm(self, turn: Turn) -> None:
        """Start and cancel tasks, now that the changes of a turn are committed."""
        changes = self._changes.pop(turn)
        for record, progress in changes.items():
            record.confirmed, record.is_removed = progress, progress is None
            if record.spec.durable:
                is_held = progress is not None and progress.state != PARKED
                self.recovery.note(self.activation.name, record.id, held=is_held)
                self.recovery.unrecorded.pop(self.activation.name, None)
            if record.run is not None and progress is None:
                record.run.cut()
            elif record.run is not None and progress and progress.state == CANCELLED:
                record.run.cancel()
        for record in changes:
            self._advance(record)

    # Attempts.

    def open_attempt(self, turn: Turn, record: TaskRecord) -> None:
        """Open the next attempt in a record's queue, unless it has to wait."""
        self._open_next(turn, self._queue_of(record.spec, record.key))

    def _open_next(self, turn: Turn, queue: Sequence[TaskRecord]) -> None:
        """Open the next attempt of a queue in a turn, unless it has to wait."""
        for record in queue:
            if (progress := record.progress) is None:
                continue
            on_standby = record.spec.durable and self._standby_version is not None
            is_refused = record.is_refused and record.is_running
            if progress.is_open or on_standby or is_refused or record.is_parked:
                return
            if (hook := record.open_steps.get(HOOK)) and hook.is_held:
                return
            opened = progress.resumed(record.spec.attempts)
            if opened is None:
                self.change(turn, record, None)
                turn.after_commit(partial(self._report_lost, record, "has not ended"))
                continue
            record.has_failed |= progress.is_paused
            pause = progress.pause(self.activation.runtime.kernel.rng)
            if pause and opened.state == progress.state:
                turn.after_commit(partial(self._pause, record, progress, pause))
            else:
                self.change(turn, record, opened)
                record.is_attempted = True
            return

    def _pause(self, record: TaskRecord, progress: TaskProgress, pause: float) -> None:
        if not progress.attempt:  # it has waited since its start, on any host
            pause -= max(self.activation.durables.tables.now() - record.id, 0) / 1e6
        key = self.activation.name, attempt_of(record.id, progress)
        wake = partial(self._queue_turn, self.end_pause, record)
        self.recovery.timers.start(key, pause, wake)

    def end_pause(self, turn: Turn, record: TaskRecord) -> None:
        """Open the attempt that has waited after a failure."""
        if record.progress is not None and not record.progress.is_open:
            record.progress = record.progress._replace(is_paused=False)
            self.open_attempt(turn, record)

    def _queue_turn(self, change: Callable[..., None], *args: object) -> None:
        """Call a function with a turn of its own, between two messages."""

        async def run_turn() -> None:
            turn = self.activation.begin()
            change(turn, *args)
            self.activation.end(turn)

        if not self._is_closing:
            self.activation.queue_callback(run_turn)

    def _open_all(self, turn: Turn) -> None:
        for queues in self._queues.values():
            for queue in queues.values():
                self._open_next(turn, queue)

    # What `Takeover` uses.

    def has_fenced_rival(self) -> bool:
        """Return whether the entity has committed while its tasks were on standby.

        That commit has made the activation on any other host stale.
        """
        return self._standby_version not in {None, self.activation.gate.version}

    def take_over(self) -> None:
        """Take the tasks over, if they were left to another host."""
        if self._standby_version is not None:
            self._standby_version = None
            self._queue_turn(self._open_all)

    def heartbeat(self) -> None:
        """Commit an empty turn if a durable task runs, to show that this host is alive.

        It does not wait for a slow handler.
        """
        if not self._is_closing and any(
            record.spec.durable for record in self.records_of_runs.values()
        ):
            turn = Turn(self.activation)
            turn.add_source(self)
            self.activation.gate.add(turn)

    # Runs.

    def _advance(self, record: TaskRecord) -> None:
        """Forget the records at the head of a queue that are over, and begin the next."""
        queue = self._queue_of(record.spec, record.key)
        while queue and queue[0].is_removed and queue[0].run not in self.runs:
            self._drop(queue[0])
        if not queue or queue[0].run is not None or self._is_closing:
            return
        first, progress = queue[0], queue[0].confirmed
        if progress is not None and progress.is_open:
            first.run = first.context.run(self._begin, first, progress)
            self.records_of_runs[first.run] = first

    def _begin(self, record: TaskRecord, progress: TaskProgress) -> Run:
        spec, attempt = record.spec, progress.attempt
        if progress.state == CANCELLED:
            run = Run(self, spec, record.key, attempt)
            run.outcome, self.runs[run] = "cancelled", None
            run.stopped.set()
            self.stopped(run)
            return run
        error: Exception
        if progress.state == RUNNING:
            try:
                args, kwargs = record.decode(self.activation.host.store)
            except DecodeError as undecodable:
                error = undecodable
            else:
                if attempt > 1 and not record.is_woken:
                    self._report_restart(record, attempt)
                if progress.is_new:
                    self.activation.runtime.spawn(self._note_begun, record)
                run = self.launch(spec, record.key, args, kwargs, attempt)
                run.steps = StepRunner(self, record, run) if spec.durable else None
                record.is_woken = False
                return run
        else:
            error = gave_up(record, progress)
        failing = spec._replace(function=_raise)
        return self.launch(failing, record.key, (error,), {}, attempt)

    def _report_restart(self, record: TaskRecord, attempt: int) -> None:
        level, reason = logging.INFO, "its entity has moved or started anew"
        if record.has_failed:
            level, reason = logging.WARNING, "it has crashed, or its host has died"
        fields = {"entity": self.activation.name, "task": record.label}
        log(logger, level, "task_restarted", **fields, attempt=attempt, reason=reason)

    def begin_turn(self, event: str) -> Turn:
        """Begin a turn for a task or its hook; the log of a crash names the `event`."""
        return self.activation.begin([CALLBACK, None, event])

    def random_id(self, record: TaskRecord) -> str:
        """Return the `message_id` of a `run.turn()`, with a warning."""
        self.recovery.report_random_id(self.activation.name, record.spec.name)
        return Turn(self.activation).message_id

    async def _note_begun(self, record: TaskRecord) -> None:
        """Commit that a task's method has begun. It does not wait for a slow handler."""
        progress = None if self._is_closing else record.progress
        if progress and progress.is_new and progress is not record.released_at_shutdown:
            turn = Turn(self.activation)
            self.change(turn, record, progress._replace(is_new=False))
            self.activation.gate.add(turn)

    def note_progress(self, turn: Turn, record: TaskRecord) -> None:
        """Forget the deaths of earlier hosts, if a turn of the task changes something."""
        if turn.has_changes and record.progress is not None:
            self.reset_deaths(turn, record)
            if record.spec.durable:
                note, name = self.recovery.takeover.note_progress, self.activation.name
                turn.after_commit(partial(note, name, self._age(record)))

    def reset_deaths(self, turn: Turn, record: TaskRecord) -> None:
        """Let a turn note that only the present attempt of a task is unfinished."""
        if (before := record.progress) is not None:
            failures = self._failures(record, before)
            progress = before._replace(unfinished=1, deaths=0, failures=failures)
            if progress != before:
                self.change(turn, record, progress)

    def _age(self, record: TaskRecord) -> float:
        return self.activation.runtime.now() - record.run.began if record.run else 0.0

    def _failures(self, record: TaskRecord, progress: TaskProgress) -> int:
        """Return the consecutive failures; a run that outlasts any pause resets them."""
        return progress.failures if self._age(record) < LONGEST_PAUSE else 0

    def note_crash(self, turn: Turn, record: TaskRecord) -> None:
        """Count a crash against the attempts of a task, in the turn that was undone."""
        if record.progress is not None:
            progress = record.progress.crashed()
            self.change(turn, record, progress)
            if progress is None:
                turn.after_commit(partial(self._report_lost, record, "has crashed"))

    def needs_turn(self, run: Run) -> bool:
        """Return True, since even a task without a hook ends in a turn."""
        return True

    async def report(self, run: Run) -> None:
        """Run the hook and remove the record, as one turn."""
        record = self.records_of_runs[run]
        if (progress := record.progress) is None:  # the entity was deleted
            return
        spec = run.spec
        turn = self.begin_turn(spec.hook or run.name)
        if spec.durable:
            name = self.activation.name
            turn.message_id = partial(message_id, "task", name, record.id)
        self.change(turn, record, None)
        if spec.hook is not None:
            hook: Callable[[], Any] = partial(
                run_method, self.server, getattr(self.server, spec.hook), run
            )
            if spec.durable:
                hook = partial(Intent(f"{OF_HOOK}{record.id}").run, turn, hook)
            await outcome.run_info(turn, hook)
        if turn.intent is not None and turn.intent.refusal is not None:
            step = Step(OPEN, "hook", turn.intent.since or 0)
            StepRunner(self, record, run).hold(HOOK, step, turn.intent.refusal, turn)
        elif turn.error is not None:
            self.note_crash(turn, record)
        elif spec.durable and run.outcome == "failed" and progress.state != CANCELLED:
            self._note_retry(turn, record, progress)
        self._open_next(turn, self._queue_of(spec, record.key))
        self.activation.end(turn)

    def _note_retry(
        self, turn: Turn, failed: TaskRecord, progress: TaskProgress
    ) -> None:
        """Carry the count of failures over, if the hook has started its task again."""
        record = self._latest_record(failed.spec, failed.key)
        if record is not None and record.progress is not None:
            failures = self._failures(failed, progress)
            waiting = TaskProgress(failures=failures, is_new=record.progress.is_new)
            self.change(turn, record, waiting.failed())

    def finish(self, run: Run) -> None:
        """Forget a run, and let the next task of its queue begin."""
        super().finish(run)
        run.steps = None  # breaks a reference cycle
        if (record := self.records_of_runs.pop(run, None)) is not None:
            self._advance(record)
            if record.progress is not None:
                self._queue_turn(self._after_crash, record)

    def _after_crash(self, turn: Turn, record: TaskRecord) -> None:
        """End the attempt of a crashed task, while the entity still runs other tasks."""
        if (progress := record.progress) is not None:
            turn.after_commit(partial(setattr, record, "run", None))
            ended = progress.released(has_begun=True) if record.spec.durable else None
            self.change(turn, record, ended)
            self.open_attempt(turn, record)

    def _report_lost(self, record: TaskRecord, what: str) -> None:
        self.activation.report_lost(
            f"its task {record.label} is dropped: it gave up, and then its hook {what}"
        )

    # Start and end of the entity.

    def resume(self, turn: Turn, rows: Sequence[Row], steps: Sequence[Row]) -> None:
        """Take the loaded task records, and open their next attempts in the first turn."""
        name, recovery = self.activation.name, self.recovery
        unrecorded = recovery.unrecorded.get(name, ())
        if recovery.takeover.is_waiting(name):
            self._standby_version = self.activation.gate.version
        turn.after_commit(partial(recovery.started, name))
        for row in sorted(rows):
            id_, stored_name, key, *_, data = row
            self._last_id, task = id_, task_name(stored_name)
            spec = self.server._clusterkit_tasks.get(task)  # noqa: SLF001
            if spec is None or not spec.durable:
                self.unknown_ids.append(id_)
                recovery.report_unknown(name, task)
                continue
            record = TaskRecord(spec, key, id_, data)
            record.is_stored, record.has_steps = True, task != stored_name
            record.progress = progress_of(row).loaded(was_unrecorded=id_ in unrecorded)
            self._add(record)
            if record.is_parked:
                record.confirmed, record.has_alarm = record.progress, True
            recovery.note(name, id_, held=not record.is_parked)
            if record.is_running:
                self._check_arguments(record)
        self.steps.load(self.records, steps)
        self.parking.load()
        self._open_all(turn)

    def _check_arguments(self, record: TaskRecord) -> None:
        try:
            record.decode(self.activation.host.store, self.activation.kind.retired)
        except DecodeError as error:
            # Only a renamed field waits. Other errors fail the attempt, and reach the hook.
            record.is_refused = isinstance(error, RenamedField)
            if record.is_refused:
                self.recovery.report_refused(self.activation.name, record, error)

    async def close(self, reason: str) -> str:
        """Stop the tasks without their hooks, and wait for them; see `Tasks.close`."""
        self._is_closing = True
        if reason == "idle":
            self.parking.select()
        reason = await super().close(reason)
        crash = self.activation.crash
        return reason if crash is None else type(crash).__name__

    def release(self) -> None:
        """Commit that the open attempts have ended in good order, so they do not count.

        It parks the tasks that only waited when the entity went idle.
        """
        left = [
            (record, record.progress)
            for record in self._records()
            if record.spec.durable
            and record.progress
            and record.progress.is_open
            and (
                record.progress is not record.released_at_shutdown
                or record in self.parking.selected
            )
        ]
        if left:
            turn = self.activation.begin()
            for record, progress in left:
                if record in self.parking.selected and record.is_running:
                    self.parking.park(turn, record, progress)
                else:
                    released = progress.released(has_begun=bool(record.run))
                    self.change(turn, record, released)
            self.activation.end(turn)

    def request_recovery(self) -> None:
        """Ask `TaskRecovery` to restart the entity if it may have records that are not parked.

        The caller makes sure that no turn still waits for its commit.
        """
        self._is_closing = True
        for record in self._records():
            record.run = None  # breaks a reference cycle with this object
        records = [record for record in self._records() if record.spec.durable]
        if all(one.is_parked and one.progress is one.confirmed for one in records):
            return
        name, recovery = self.activation.name, self.recovery
        for record in records:
            recovery.note(name, record.id, held=False)
        failure = self.activation.gate.failure
        if failure is not None:
            ended = [record.id for record in records if record.is_attempted]
            recovery.unrecorded.setdefault(name, set()).update(ended)
        if isinstance(failure, Stale):
            confirmed = [(record.id, record.confirmed) for record in records]
            own = {attempt_of(id_, progress) for id_, progress in confirmed if progress}
            recovery.takeover.begin(name, own)
        recovery.restart(name)


async def _raise(_: object, __: object, error: Exception) -> None:
    """Stand in for the method of a task that cannot begin."""
    raise error
