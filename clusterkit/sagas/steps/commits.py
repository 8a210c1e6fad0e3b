"""`StepCommits`: connects one run of a task to its entity and the store.

A task runs concurrently with its entity's handlers, but may change stored steps only in a
*turn*, which is a transaction of that entity. This class queues such turns in the mailbox,
and waits for their commits. Once the run is over, the class refuses further turns.
"""

from __future__ import annotations

from functools import partial
from math import ceil, inf
from typing import TYPE_CHECKING, Final, TypeAlias

import trio

from clusterkit.actors.secrecy import is_secret
from clusterkit.sagas.cleanup import blocks

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.runner import Latch
    from clusterkit.durable.turn import Turn
    from clusterkit.errors import NotSaved
    from clusterkit.runtime.process.tasks.run import Run
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.store.clock_guard import ClockGuard
    from clusterkit.store.tasks.step_notes import Notes
    from clusterkit.store.tasks.step_rows import Step

Change: TypeAlias = "Callable[[Turn], None]"

SLOW_CHECK: Final = 1.0
"""If a check of the entity's revision takes more seconds than this, its answer may be
outdated."""

AT_ONCE: Final = 0.005
"""A step that begins within this many seconds of a commit needs no check of the entity's
revision."""


class StepCommits:
    """Queues the turns of a run, and knows whether this host's copy of the entity is current.

    Attributes:
        tasks: The tasks of the run's entity.
        record: The record of the run's task, which has the stored steps.
        run: The run of that task.
        activation: The object that runs the entity on this host.
        runtime: The runtime of this node.
        now: Returns the node's time, in seconds.
        clock: Tells the store's time.
        is_saga: Whether the task is a saga.
        is_secret: Whether the task's values and errors stay out of logs.
        loop: Stands for trio or asyncio, whichever runs the task's code.
        new_event: Makes an event for `begin_turn`, which the task's own loop can await.
        ask: Runs a trio function for the task, even if the task runs on asyncio.
        runs_undoable_method: Whether the saga has `undo=True`, and this run executes its
            method rather than its undos.
        is_stopped: Whether that method has ended or is cancelled, so that no step or wait may
            continue. A shielded try that has begun may still finish, and store its outcome.
        replays_cancel: Whether the run replays a cancelled saga; see `cleanup/`.
        is_probe: Whether that replay stores nothing.
        has_cut_cleanup: Whether the saga's cancel may have interrupted its cleanup; None if no
            cancel has interrupted the run.
    """

    replays_cancel = is_probe = False
    has_cut_cleanup: bool | None = None

    def __init__(self, tasks: DurableTasks, record: TaskRecord, run: Run) -> None:
        self.tasks = tasks
        self.activation = tasks.activation
        self.record = record
        self.run = run
        self.runtime = tasks.activation.runtime
        self.now = self.runtime.now
        self.clock: ClockGuard = tasks.activation.durables.tables.clock
        self.is_saga = record.spec.is_saga
        self.is_secret = is_secret(type(tasks.server), run.name)
        self.loop = tasks.server._clusterkit_runner  # noqa: SLF001
        self.new_event: Callable[[], Latch] = self.loop.new_event
        self.ask = partial(self.loop.ask, tasks.server)
        has_undos = record.undoes or record.is_adopting
        self.runs_undoable_method = has_undos and not record.is_undoing
        self.is_stopped = False
        self._awaited: dict[Latch, None] = {}
        self._is_refused = False  # whether `begin_turn` has found the task ended
        self._confirmed_at = -inf  # when the last confirmed turn began
        # Until this time, that turn makes a `check` unnecessary.
        self._current_until = -inf

    def __repr__(self) -> str:
        return f"<StepCommits of {self.record.label} awaited={len(self._awaited)}>"

    @property
    def is_alive(self) -> bool:
        """Whether the run has neither ended nor been cancelled."""
        return not self.run.is_cancelled and self.run.outcome is None

    @property
    def is_entity_leaving(self) -> bool:
        """Whether a move or a shutdown has begun, so that no try may begin."""
        return self.activation.host.holds.is_leaving(self.activation)

    def age(self) -> int:
        """Return the seconds since the run began, rounded up."""
        return ceil(self.now() - self.run.began)

    def require_alive(self) -> None:
        """Raise `NoTurn` if the task is over."""
        # Do not test `record.is_running`: the turn that has cancelled the task may still be
        # rolled back.
        if not self.is_alive or self._is_refused or self.is_stopped:
            self.note_interruption()
            raise self.run.no_turn()

    def note_interruption(
        self, error: BaseException | None = None, *, has_branches: bool = False
    ) -> None:
        """Record whether a cancel has interrupted the caller, or an error's code, in a cleanup.

        If branches outlive the method (`has_branches`), they may still come to such a block.
        """
        if self.is_saga and not self.record.is_wanted and not self.has_cut_cleanup:
            self.has_cut_cleanup = has_branches or (
                blocks.has_cut_cleanup(error) if error else blocks.may_clean_up()
            )

    def begin_turn(self, settled: Latch, *, outlasts_stop: bool = False) -> Turn | None:
        """Begin a turn, and set `settled` after its commit. Return None if the task is over."""

        def settle(error: NotSaved | None) -> None:
            # The commit has failed, so the entity restarts.
            if error is not None:
                self.run.cut()
            self._confirmed_at = began
            settled.set()

        if self.run not in self.tasks.records_of_runs or not self.record.is_running:
            self._is_refused = True
            settled.set()
            return None
        self.is_stopped |= self.runs_undoable_method and self.record.is_undoing
        if self.is_stopped and not outlasts_stop:
            settled.set()
            return None
        turn, began = self.tasks.begin_turn(self.run.name), self.now()
        turn.observe(settle)
        return turn

    def queue(
        self, change: Change, event: Latch | None = None, *, outlasts_stop: bool = False
    ) -> None:
        """Queue a turn that calls `change`. Set `event`, if given, after the commit."""
        settled = trio.Event() if event is None else event

        async def run_turn() -> None:
            turn = self.begin_turn(settled, outlasts_stop=outlasts_stop)
            if turn is not None:
                change(turn)
                turn.activation.end(turn)

        self.activation.queue_callback(run_turn, self.run.name)

    async def commit(self, change: Change, *, outlasts_stop: bool = False) -> None:
        """Call `change` in a turn, and wait for the commit.

        If the caller is cancelled, the turn stays queued.
        """
        if not (outlasts_stop and self.is_alive):
            self.require_alive()
        self.queue(change, settled := self.new_event(), outlasts_stop=outlasts_stop)
        await self.wait_for(settled)
        self.note_current()

    @property
    def is_current(self) -> bool:
        """Whether a try can skip `check`, because the task has just waited for a commit.

        A commit compares the entity's revision, as `check` does. That is enough only if no
        later turn is still unconfirmed, since such a turn may have cancelled the task, or
        changed what the step sees.
        """
        return (
            self.now() <= self._current_until
            and self.is_alive
            and not self.is_stopped
            # A loop that shuts down cancels the task without telling the run.
            and not self.loop.is_cancelling()
            and self.activation.state == "running"
            and self.activation.turn is None
            and self.activation.is_settled
            and not self.activation.has_failed_to_save()
        )

    async def check(self) -> None:
        """Wait until the store confirms that no other host has changed the entity.

        If another host has changed the entity, that host may already have finished the step.
        """
        for _ in range(2):
            began = self.now()
            await self.commit(lambda _: None)
            if self.now() - began <= SLOW_CHECK:
                break

    async def wait_for(self, settled: Latch) -> None:
        """Wait for the event that was given to `begin_turn`; raise `NoTurn` if the task is over."""
        self._awaited[settled] = None
        try:
            if self.is_alive:
                await settled.wait()
        finally:
            del self._awaited[settled]
        self.require_alive()

    def note_current(self) -> None:
        """Record that the task has just waited for a turn that the store has confirmed."""
        outdated = self._confirmed_at + SLOW_CHECK
        self._current_until = min(self.now() + AT_ONCE, outdated)

    def save(self, name: str, step: Step, turn: Turn) -> None:
        """Store a step as it is, in a turn. `StepOutcomes.save` adds the notes for a replay."""
        self.tasks.steps.save(turn, self.record, name, step)

    def noting(self, notes: Notes, *names: str) -> Change:
        """Return a function that updates the notes of stored steps in a turn; see `Step.noted`."""
        return partial(self.tasks.steps.note, self.record, names, notes=notes)

    def report(self, event: str, name: str, **fields: object) -> None:
        """Log an event about a step of the run."""
        self.tasks.report_task(event, self.record, step=name, **fields)

    def refuse(self) -> None:
        """End the waits for commits, since the run is over."""
        for settled in self._awaited:
            settled.set()


class ProbeCommits(StepCommits):
    """Drops the changes of a probe, which is a replay that stores nothing."""

    is_probe = True

    def queue(
        self, change: Change, event: Latch | None = None, *, outlasts_stop: bool = False
    ) -> None:
        """Drop a change. If the run waits for its commit, it cannot go on."""
        if event is not None:
            self._is_refused = True
            event.set()
