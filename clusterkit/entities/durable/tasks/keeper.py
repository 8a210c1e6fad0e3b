"""`DurableTasks`: ties the tasks of one run of a durable entity to its commits.

    start ──commit──► the method runs ──► the hook, as a turn ──commit──► no mark

A turn only changes marks, and an undo takes that back. The runs follow what is committed.
The marks of one name and key form a line: a task begins when the one before it is over.
An attempt is opened, and so counted, only when nothing but its commit holds it back.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.runner import run_method
from clusterkit.actors.tasks import ATTEMPTS
from clusterkit.entities.durable import outcome
from clusterkit.entities.durable.answers.ticket import message_id
from clusterkit.entities.durable.tasks.marks import (
    CANCELLED,
    RUNNING,
    Mark,
    Progress,
    attempt_of,
    progress_of,
    rows_for,
)
from clusterkit.entities.durable.tasks.parts import UNMARKED
from clusterkit.entities.durable.tasks.task_turn import DurableTaskTurn
from clusterkit.entities.durable.turn import Turn
from clusterkit.entities.retry_pause import LONGEST_PAUSE
from clusterkit.errors import DecodeError, Stale, TaskGaveUp, TaskRunning
from clusterkit.logs import log
from clusterkit.runtime.process.loop import STEP
from clusterkit.runtime.process.task_run import Run
from clusterkit.runtime.process.tasks import Tasks
from clusterkit.store.rows import check_text
from clusterkit.wire.renames import RenamedField

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from clusterkit.actors.server import GenServer
    from clusterkit.actors.tasks import TaskSpec
    from clusterkit.entities.durable.activation import DurableActivation
    from clusterkit.entities.durable.tasks.finder import Finder
    from clusterkit.entities.durable.tasks.marks import Arguments
    from clusterkit.store.engine import Row
    from clusterkit.store.parts import Part

logger = logging.getLogger("clusterkit.entities")

MAX_LINE: Final = 1000
"""Most marks of one name and key. Each hook takes a commit, but many starts share one."""


class DurableTasks(Tasks):
    """The tasks of one instance of a durable entity, and the `Source` of their rows.

    Attributes:
        activation: The entity.
        marks_of_runs: The mark of each run that is not finished.
    """

    def __init__(self, activation: DurableActivation, server: GenServer) -> None:
        super().__init__(activation, server)
        self.activation = activation
        self._lines: dict[str, dict[str, list[Mark]]] = {}  # by name and key
        self.marks_of_runs: dict[Run, Mark] = {}
        self._changes: dict[Turn, dict[Mark, Progress | None]] = {}
        self._strays: list[int] = []  # the ids of rows that this class has no task for
        self._last_id = 0
        self._is_closing = False
        self._waiting_version: int | None = None  # of the load, while it stands by

    @property
    def _finder(self) -> Finder:
        return self.activation.durables.finders[self.activation.kind.name]

    def has_marks(self) -> bool:
        """Return whether a task was started, and its end is not committed."""
        return any(self._lines.values())

    def is_working(self) -> bool:
        """Return whether a task that has not crashed runs, or awaits its commit or hook."""
        return any(not run.is_cut and not run.is_reported for run in self.runs) or any(
            not m.spec.durable and m.run is None and m.is_running for m in self._marks()
        )

    def _marks(self) -> Iterator[Mark]:
        for lines in self._lines.values():
            for line in lines.values():
                yield from line

    def _line(self, spec: TaskSpec, key: str) -> list[Mark]:
        return self._lines.get(spec.name, {}).get(key, [])

    def _latest_mark(self, spec: TaskSpec, key: str) -> Mark | None:
        line = self._line(spec, key)
        return line[-1] if line and line[-1].is_running else None

    # What the code of the entity uses.

    def is_running(self, spec: TaskSpec, key: str) -> bool:
        """Return whether the turns so far have started a task, and not ended it."""
        return self._latest_mark(spec, key) is not None

    def keys(self, spec: TaskSpec) -> tuple[str, ...]:
        """Return the keys for which `is_running` holds."""
        lines = self._lines.get(spec.name, {})
        return tuple(key for key, line in lines.items() if line[-1].is_running)

    async def start(
        self, spec: TaskSpec, key: str, args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> None:
        """Let the start of a task join the turn; see `KeyedTask.start`."""
        activation = self.activation
        turn = activation.open_turn(self.server, f"self.{spec.name}.start()")
        self.require_startable(spec, key)
        if len(line := self._line(spec, key)) >= MAX_LINE:
            raise TaskRunning(
                f"{len(line)} cancelled runs of the task {line[0].label} wait for their "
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
        mark = Mark(spec, key, self._last_id, arguments)
        self._add(mark)
        turn.after_undo(partial(self._drop, mark))
        self._change(turn, mark, Progress(is_new=spec.attempts < ATTEMPTS))
        self._open_next(turn, line or [mark])

    async def cancel(self, spec: TaskSpec, key: str) -> None:
        """Let the cancellation of a task join the turn; see `KeyedTask.cancel`."""
        turn = self.activation.open_turn(self.server, f"self.{spec.name}.cancel()")
        mark = self._latest_mark(spec, key)
        if mark is not None and mark.progress is not None:
            self._change(turn, mark, mark.progress.cancelled())
            self._open_next(turn, self._line(spec, key))

    def turn(self, run: Run) -> DurableTaskTurn:
        """Return the block of `run.turn()`."""
        return DurableTaskTurn(self, run)

    def clear(self, turn: Turn) -> None:
        """Remove all tasks with the commit of a turn. Their hooks do not run."""
        for mark in self._marks():
            if mark.progress is not None:
                self._change(turn, mark, None)
        for stray in self._strays:
            turn.add(UNMARKED, (stray,))

    def move_volatile(self, old: Turn, new: Turn) -> None:
        """Let the tasks that are not durable begin with another turn than their own."""
        changes = self._changes.get(old, {})
        for mark in [mark for mark in changes if not mark.spec.durable]:
            self._change(new, mark, changes.pop(mark))

    def forget(self, turn: Turn) -> None:
        """Forget the tasks that a turn has started, since it will never be committed."""
        for mark in self._changes.pop(turn, ()):
            self._drop(mark)

    # Marks in turns and commits.

    def _add(self, mark: Mark) -> None:
        self._lines.setdefault(mark.spec.name, {}).setdefault(mark.key, []).append(mark)

    def _drop(self, mark: Mark) -> None:
        line = self._line(mark.spec, mark.key)
        line.remove(mark)
        if not line:
            del self._lines[mark.spec.name][mark.key]

    def _change(self, turn: Turn, mark: Mark, progress: Progress | None) -> None:
        if turn not in self._changes:
            self._changes[turn] = {}
            turn.after_undo(partial(self._changes.pop, turn))
            turn.after_commit(partial(self._confirm, turn))
        self._changes[turn][mark] = progress
        turn.after_undo(partial(setattr, mark, "progress", mark.progress))
        mark.progress = progress
        if mark.spec.durable:
            turn.add_source(self)

    def take_rows(self, turns: Sequence[Turn]) -> Mapping[Part, Sequence[Row]]:
        """Return the rows for a commit of these turns."""
        changes: dict[Mark, Progress | None] = {}
        for turn in turns:
            changes.update(self._changes.get(turn, ()))
        return rows_for(changes)

    def _confirm(self, turn: Turn) -> None:
        changes = self._changes.pop(turn)
        for mark, progress in changes.items():
            mark.confirmed, mark.is_removed = progress, progress is None
            if mark.spec.durable:
                self._finder.note(self.activation.name, mark.id, held=bool(progress))
                self._finder.unrecorded.pop(self.activation.name, None)
            if mark.run is not None and progress is None:
                mark.run.cut()
            elif mark.run is not None and progress and progress.state == CANCELLED:
                mark.run.cancel()
        for mark in changes:
            self._advance(mark)

    # Attempts.

    def _open_next(self, turn: Turn, line: Sequence[Mark]) -> None:
        """Let the next attempt in a line join a turn, unless it has to wait."""
        for mark in line:
            if (progress := mark.progress) is None:
                continue
            stands_by = mark.spec.durable and self._waiting_version is not None
            if progress.is_open or stands_by or (mark.is_refused and mark.is_running):
                return
            opened = progress.resumed(mark.spec.attempts)
            if opened is None:
                self._change(turn, mark, None)
                turn.after_commit(partial(self._report_lost, mark, "has not ended"))
                continue
            mark.has_failed |= progress.is_paused
            pause = progress.pause(self.activation.runtime.kernel.rng)
            if pause and opened.state == progress.state:
                turn.after_commit(partial(self._pause, mark, progress, pause))
            else:
                self._change(turn, mark, opened)
                mark.is_attempted = True
            return

    def _pause(self, mark: Mark, progress: Progress, pause: float) -> None:
        if not progress.attempt:  # it has waited since its start, on any host
            pause -= max(self.activation.durables.tables.now() - mark.id, 0) / 1e6
        key = self.activation.name, attempt_of(mark.id, progress)
        self._finder.pauses.start(key, pause, partial(self._queue, self._wake, mark))

    def _wake(self, turn: Turn, mark: Mark) -> None:
        if mark.progress is not None and not mark.progress.is_open:
            mark.progress = mark.progress._replace(is_paused=False)
            self._open_next(turn, self._line(mark.spec, mark.key))

    def _queue(self, change: Callable[..., None], *args: object) -> None:
        """Call a function with a turn of its own, between two messages."""

        async def step() -> None:
            turn = self.activation.begin()
            change(turn, *args)
            self.activation.end(turn)

        if not self._is_closing:
            self.activation.queue_step(step)

    def _open_all(self, turn: Turn) -> None:
        for lines in self._lines.values():
            for line in lines.values():
                self._open_next(turn, line)

    # What `Takeover` uses.

    def has_fenced_rival(self) -> bool:
        """Return whether it stands by, though its commit has made other hosts stale."""
        return self._waiting_version not in {None, self.activation.gate.version}

    def go_on(self) -> None:
        """Take the tasks over, if it stands by."""
        if self._waiting_version is not None:
            self._waiting_version = None
            self._queue(self._open_all)

    def heartbeat(self) -> None:
        """Raise the revision if an attempt is open, also while a slow handler runs."""
        if not self._is_closing and any(
            m.spec.durable for m in self.marks_of_runs.values()
        ):
            turn = Turn(self.activation)
            turn.add_source(self)
            self.activation.gate.add(turn)

    # Runs.

    def _advance(self, mark: Mark) -> None:
        """Forget the marks at the head of a line that are over, and begin the next."""
        line = self._line(mark.spec, mark.key)
        while line and line[0].is_removed and line[0].run not in self.runs:
            self._drop(line[0])
        if not line or line[0].run is not None or self._is_closing:
            return
        first, progress = line[0], line[0].confirmed
        if progress is not None and progress.is_open:
            first.run = first.context.run(self._begin, first, progress)
            self.marks_of_runs[first.run] = first

    def _begin(self, mark: Mark, progress: Progress) -> Run:
        spec, attempt = mark.spec, progress.attempt
        if progress.state == CANCELLED:
            run = Run(self, spec, mark.key, attempt)
            run.outcome, self.runs[run] = "cancelled", None
            run.stopped.set()
            self.stopped(run)
            return run
        error: Exception
        if progress.state == RUNNING:
            try:
                args, kwargs = mark.decode(self.activation.host.store)
            except DecodeError as undecodable:
                error = undecodable
            else:
                if attempt > 1:
                    self._report_restart(mark, attempt)
                if progress.is_new:
                    self.activation.runtime.spawn(self._note_begun, mark)
                return self.launch(spec, mark.key, args, kwargs, attempt)
        else:
            error = _gave_up(mark, progress)
        failing = spec._replace(function=_raise)
        return self.launch(failing, mark.key, (error,), {}, attempt)

    def _report_restart(self, mark: Mark, attempt: int) -> None:
        level, reason = logging.INFO, "its entity has moved or started anew"
        if mark.has_failed:
            level, reason = logging.WARNING, "it has crashed, or its host has died"
        fields = {"entity": self.activation.name, "task": mark.label}
        log(logger, level, "task_restarted", **fields, attempt=attempt, reason=reason)

    def begin_turn(self, event: str) -> Turn:
        """Begin a turn for a task or its hook; the log of a crash names the `event`."""
        return self.activation.begin([STEP, None, event])

    def random_id(self, mark: Mark) -> str:
        """Return the `message_id` of a `run.turn()`, with a warning."""
        self._finder.report_random_id(self.activation.name, mark.spec.name)
        return Turn(self.activation).message_id

    async def _note_begun(self, mark: Mark) -> None:
        """Commit that a method has begun, also while a slow handler runs."""
        progress = None if self._is_closing else mark.progress
        if progress and progress.is_new and progress is not mark.refunded:
            turn = Turn(self.activation)
            self._change(turn, mark, progress._replace(is_new=False))
            self.activation.gate.add(turn)

    def note_progress(self, turn: Turn, mark: Mark) -> None:
        """Forget the deaths of earlier hosts, if a turn of the task changes something."""
        if turn.has_changes and (before := mark.progress) is not None:
            failures = self._failures(mark, before)
            progress = before._replace(unfinished=1, deaths=0, failures=failures)
            if progress != before:
                self._change(turn, mark, progress)
            if mark.spec.durable:
                note, name = self._finder.takeover.note_progress, self.activation.name
                turn.after_commit(partial(note, name, self._age(mark)))

    def _age(self, mark: Mark) -> float:
        return self.activation.runtime.now() - mark.run.began if mark.run else 0.0

    def _failures(self, mark: Mark, progress: Progress) -> int:
        """Return the consecutive failures; a run that outlasts any pause resets them."""
        return progress.failures if self._age(mark) < LONGEST_PAUSE else 0

    def note_crash(self, turn: Turn, mark: Mark) -> None:
        """Count a crash against the attempts of a task, with its turn that is undone."""
        if mark.progress is not None:
            progress = mark.progress.crashed()
            self._change(turn, mark, progress)
            if progress is None:
                turn.after_commit(partial(self._report_lost, mark, "has crashed"))

    def needs_turn(self, run: Run) -> bool:
        """Return True, since even a task without a hook ends in a turn."""
        return True

    async def report(self, run: Run) -> None:
        """Run the hook and remove the mark, as one turn."""
        mark = self.marks_of_runs[run]
        if (progress := mark.progress) is None:  # the entity was deleted
            return
        spec = run.spec
        turn = self.begin_turn(spec.hook or run.name)
        if spec.durable:
            turn.message_id = partial(message_id, "task", self.activation.name, mark.id)
        self._change(turn, mark, None)
        if spec.hook is not None:
            hook = getattr(self.server, spec.hook)
            await outcome.run_info(turn, partial(run_method, self.server, hook, run))
        if turn.error is not None:
            self.note_crash(turn, mark)
        elif spec.durable and run.outcome == "failed" and progress.state != CANCELLED:
            self._note_retry(turn, mark, progress)
        self._open_next(turn, self._line(spec, mark.key))
        self.activation.end(turn)

    def _note_retry(self, turn: Turn, failed: Mark, progress: Progress) -> None:
        """Pass the failures of a task on, if its hook has started it again."""
        mark = self._latest_mark(failed.spec, failed.key)
        if mark is not None and mark.progress is not None:
            failures = self._failures(failed, progress)
            waiting = Progress(failures=failures, is_new=mark.progress.is_new)
            self._change(turn, mark, waiting.failed())

    def finish(self, run: Run) -> None:
        """Forget a run, and let the next of its line begin."""
        super().finish(run)
        if (mark := self.marks_of_runs.pop(run, None)) is not None:
            self._advance(mark)
            if mark.progress is not None:
                self._queue(self._after_crash, mark)

    def _after_crash(self, turn: Turn, mark: Mark) -> None:
        """End the attempt of a task that has crashed, while the entity goes on for others."""
        if (progress := mark.progress) is not None:
            turn.after_commit(partial(setattr, mark, "run", None))
            ended = progress.released(has_begun=True) if mark.spec.durable else None
            self._change(turn, mark, ended)
            self._open_next(turn, self._line(mark.spec, mark.key))

    def _report_lost(self, mark: Mark, what: str) -> None:
        self.activation.report_lost(
            f"its task {mark.label} is dropped: it gave up, and then its hook {what}"
        )

    # Start and end of the entity.

    def resume(self, turn: Turn, rows: Sequence[Row]) -> None:
        """Take in the marks of a load, and let their next attempts join the first turn."""
        name, finder = self.activation.name, self._finder
        unrecorded = finder.unrecorded.get(name, ())
        if finder.takeover.is_waiting(name):
            self._waiting_version = self.activation.gate.version
        turn.after_commit(partial(finder.started, name))
        for row in sorted(rows):
            id_, task, key, *_, data = row
            self._last_id = id_
            spec = self.server._clusterkit_tasks.get(task)  # noqa: SLF001
            if spec is None or not spec.durable:
                self._strays.append(id_)
                finder.report_unknown(name, task)
                continue
            mark = Mark(spec, key, id_, data)
            mark.is_stored = True
            mark.progress = progress_of(row).loaded(was_unrecorded=id_ in unrecorded)
            self._add(mark)
            finder.note(name, id_, held=True)
            if mark.is_running:
                self._check_arguments(mark)
        self._open_all(turn)

    def _check_arguments(self, mark: Mark) -> None:
        try:
            mark.decode(self.activation.host.store, self.activation.kind.retired)
        except (
            DecodeError
        ) as error:  # any other fails the attempt, and the hook sees it
            mark.is_refused = isinstance(error, RenamedField)
            if mark.is_refused:
                self._finder.report_refused(self.activation.name, mark, error)

    async def close(self, reason: str) -> str:
        """Cut the tasks and wait for them; see `Tasks.close`."""
        self._is_closing = True
        reason = await super().close(reason)
        crash = self.activation.crash
        return reason if crash is None else type(crash).__name__

    def release(self) -> None:
        """Commit that the attempts of this run have ended with their host alive."""
        left = [
            (mark, mark.progress)
            for mark in self._marks()
            if mark.spec.durable
            and mark.progress
            and mark.progress.is_open
            and mark.progress is not mark.refunded
        ]
        if left:
            turn = self.activation.begin()
            for mark, progress in left:
                self._change(turn, mark, progress.released(has_begun=bool(mark.run)))
            self.activation.end(turn)

    def hand_back(self) -> None:
        """Have the entity started again if it may have marks; the gate is empty."""
        self._is_closing = True
        for mark in self._marks():
            mark.run = None  # it holds this object, which would wait for the collector
        marks = [mark for mark in self._marks() if mark.spec.durable]
        if not marks:
            return
        name, finder = self.activation.name, self._finder
        for mark in marks:
            finder.note(name, mark.id, held=False)
        failure = self.activation.gate.failure
        if failure is not None:
            ended = [mark.id for mark in marks if mark.is_attempted]
            finder.unrecorded.setdefault(name, set()).update(ended)
        if isinstance(failure, Stale):
            own = {attempt_of(m.id, m.confirmed) for m in marks if m.confirmed}
            finder.takeover.begin(name, own)
        finder.restart(name)


def _gave_up(mark: Mark, progress: Progress) -> TaskGaveUp:
    cause = "its host has died in each"
    if progress.crashes:
        cause = f"in {progress.crashes} its own turn or hook has crashed the entity"
    return TaskGaveUp(
        f"the task {mark.label} has used up its {mark.spec.attempts} attempts: {cause}; "
        "remove the cause that the logs show, and start it again"
    )


async def _raise(_: object, __: object, error: Exception) -> None:
    """Stand in for the method of a task that cannot begin."""
    raise error
