"""`CleanupShields`: lets the cancellation of a branch wait for the steps of its cleanup.

Say one branch of a task group fails while another is releasing its machine under `finally`. Each
step or wait of that block runs in a shield, and returns its outcome as if nothing had happened.
The cancellation takes effect at the branch's first `await` that is no such step or wait.

The cancellation does not wait in these cases:

- A `run.timeout` expires, or an operator cancels the saga (`end_waits`).
- The run ends. A later run then does the cleanup.
- The saga has a timer of its loop, as an old or cancelled one may. That timer must still work.
- The wait is a `run.until` without a deadline, or follows `MAX_WAITS` others. The block may need
  what a cancelled branch would have done.
- The block has branches of its own, which may race. A race cancels its losers at once. If one of
  the block's branches waits, all are interrupted, since nothing could end a loser afterwards.

A replay takes the same path, because it shields the stored steps, too. But it does not shield a
step that was cancelled without having made a cancellation wait; see the note `waited`.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.runner import Shield
from clusterkit.actors.tasks.scopes import current_scope
from clusterkit.entities.failures import DeadlinePassed
from clusterkit.runtime.crash_barrier import leaves
from clusterkit.sagas.cleanup import blocks
from clusterkit.sagas.steps.branches import REMEDY
from clusterkit.sagas.undo.leftovers import leftover, log_after
from clusterkit.store.tasks.step_notes import Notes

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.durable_tasks import DurableTasks
    from clusterkit.sagas.steps.branches import BranchState
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.sagas.task_record import TaskRecord
    from clusterkit.store.tasks.step_rows import Step

GRACE: Final = 8
"""Passes of the loop for which a cleanup on asyncio may await something else between its steps.
That is enough to enter or leave a `run.timeout`, and for new branches to begin their steps."""

MAX_WAITS: Final = 100
"""The waits of one cleanup that may delay a cancellation. With more, it may be polling for ever."""


@dataclass(eq=False, slots=True)
class _Deadline:
    """The block of a `run.timeout`."""

    is_cleanup: bool
    has_expired: bool = False
    has_ended_wait: bool = False


_deadlines: Final[ContextVar[tuple[_Deadline, ...]]] = ContextVar("around", default=())


class _StepShield(Shield):
    """The shield of one step or wait.

    Attributes:
        is_waiting: Whether a cancellation waits for the step.
        is_interrupted: Whether a cancellation takes effect.
        expired: A deadline around the step that has expired.
    """

    def __init__(
        self, name: str, verb: str, branch: BranchState, on_hurry: Callable[[Any], None]
    ) -> None:
        super().__init__(on_hurry)
        self.name, self.verb, self.branch = name, verb, branch
        self.deadlines, self.ended = _deadlines.get(), trio.Event()
        self.is_waiting = self.is_interrupted = False
        self.is_wait = verb not in blocks.ACTING
        self.expired: _Deadline | None = None

    @property
    def is_endless(self) -> bool:
        """Whether this wait may go on for ever, since no deadline of the cleanup limits it."""
        is_limited = any(deadline.is_cleanup for deadline in self.deadlines)
        is_poll = self.is_wait and self.branch.waits > MAX_WAITS
        return (self.verb == "endless" or is_poll) and not is_limited

    def interrupt(self) -> None:
        """Cancel the step."""
        self.is_interrupted = True
        self.cancel()


class CleanupShields:
    """The shields of one run.

    Attributes:
        is_used: Whether a cancellation has waited in this run.
    """

    is_used = False

    def __init__(self, runner: StepRunner) -> None:
        self._commits, self._record = runner.commits, runner.record
        self._loop, self._waits = runner.loop, runner.waits
        self._branches, self._waited = runner.branches, runner.sequencer.waited
        self._shields: dict[str, _StepShield] = {}

    def run(
        self, name: str, verb: str, work: Callable[[], Awaitable[Any]]
    ) -> Awaitable[Any]:
        """Carry out a step or wait. `verb` is `endless` for a `run.until` without `timeout=`."""
        if (branch := self._branches.cleanups.get(name)) is None:
            return work()
        record, notes = self._record, self._record.notes_of(name)
        shield = _StepShield(name, verb, branch, self._hurry)
        branch.waits += shield.is_wait
        branch.may_be_spared = not shield.is_endless and notes.waited is not False
        was_interrupted = notes.cancelled is not None or notes.outlasts
        # `AskedPolicy` reads the exception that is being handled, which a shield would hide.
        is_asked = record.status.asked and record.is_running and not record.undoes
        if (was_interrupted and not notes.waited) or is_asked or self._has_timer():
            return work()
        return self._run_shielded(shield, work)

    def _has_timer(self) -> bool:
        """Return whether a timer of the loop may limit a step. Most sagas cannot have one."""
        is_cheap = (
            not self._waits.volatile.reads_scopes
        )  # on trio, it visits each branch
        return (is_cheap or self._record.is_older()) and self._waits.has_timer()

    async def _run_shielded(
        self, shield: _StepShield, work: Callable[[], Awaitable[Any]]
    ) -> Any:
        branch, loop = shield.branch, self._loop
        task, values, errors = loop.current_task(), list[Any](), list[Exception]()

        async def finish() -> None:
            if is_cancelled:
                shield.hurry()
            if shield.is_interrupted:
                return
            with loop.acting_as(task):
                try:
                    values.append(await work())
                except Exception as error:  # noqa: BLE001 - it is raised outside the shield
                    errors.append(error)

        is_cancelled = self._add(shield)
        try:
            await loop.run_shielded(finish, shield)
        except BaseException:  # the cancellation is repeated after a finished step
            if shield.is_interrupted or not (values or errors):
                raise
        finally:
            branch.may_be_spared = True
            shield.ended.set()
            del self._shields[shield.name]
            self._waited.pop(shield.name, None)
        if shield.is_interrupted or not (values or errors):
            error_of_branch = branch.postponed and branch.postponed.error()
            raise error_of_branch or loop.cancellation(self._commits.run.no_turn)
        self._repeat_cancel(branch)
        if branch.is_cut_off():
            self._branches.report_gap(branch.root)
        if errors:
            raise errors.pop()
        return values.pop()

    def _add(self, shield: _StepShield) -> bool:
        """Record a step that begins; return whether its branch has been cancelled already."""
        branch, self._shields[shield.name] = shield.branch, shield
        is_cancelled = branch.pause_cancel()
        if branch.is_in_block and not blocks.handles_cancel():
            shield.expired = next((d for d in shield.deadlines if d.has_expired), None)
            # The end of a scope has spared the branch, but only up to this point.
            has_ended = current_scope(self._commits.run).has_ended
            is_cancelled |= shield.is_endless and has_ended
        return is_cancelled

    def _repeat_cancel(self, branch: BranchState) -> None:
        """Let a postponed cancellation take effect, unless a further step of the cleanup follows."""
        task, passes = self._loop.current_task(), count()

        def is_due() -> bool:
            if branch.step or not blocks.waits_in_cleanup(task, or_except=True):
                return True
            # Stored steps return so soon that a replay would get past its join.
            is_replay = any(one.step in self._record.steps for one in branch.helpers)
            if next(passes) < GRACE and not is_replay:
                return False
            self._branches.report_gap(branch)
            return True

        if branch.postponed is not None:
            branch.postponed.repeat(is_due)

    def watch(self, branch: BranchState) -> None:
        """Log it if trio repeats a cancellation at the caller's next `await`, in a cleanup."""

        def check() -> None:
            task = branch.task()
            is_in_block = branch.is_in_finally or (
                branch.is_in_block and blocks.waits_in_cleanup(task, or_except=True)
            )
            if is_in_block and not (branch.step or blocks.joins(task)):
                self._branches.report_gap(branch)

        if self._commits.is_alive:
            self._loop.on_repeated_cancel(check)

    def _hurry(self, shield: _StepShield) -> None:
        """Decide whether a cancellation waits for a step."""
        commits, name, branch = self._commits, shield.name, shield.branch
        is_over = not commits.is_alive or commits.is_stopped
        if is_over or not commits.runtime.nursery:
            shield.interrupt()
        elif shield.expired is not None:
            if not shield.expired.is_cleanup:
                self._branches.report(name)
            shield.interrupt()
        elif not branch.is_cancelled_from_outside:
            shield.interrupt()
        elif branch.racers and (
            shield.is_wait or branch.is_left_behind or branch.root.is_given_up
        ):
            branch.root.is_given_up = True
            for one in self._shields.values():
                if one is shield or (one.is_waiting and one.branch.root is branch.root):
                    self._give_up(one)
        elif shield.is_endless:
            self._give_up(shield)
        else:
            shield.is_waiting = self.is_used = True
            branch.postponed = branch.postponed or self._loop.postpone()
            self._note(shield, has_waited=True)
            commits.runtime.spawn(_interrupt_at_shutdown, shield)

    def _give_up(self, shield: _StepShield) -> None:
        self._branches.report(shield.name)
        self._note(shield, has_waited=False)
        shield.is_waiting, shield.branch.root.is_reported = False, True
        shield.interrupt()

    def _note(self, shield: _StepShield, *, has_waited: bool) -> None:
        """Store the note `waited`. A wait or child without a row is about to store one."""
        name, record = shield.name, self._record

        def store(turn: Turn) -> None:
            row: Step | None = record.step(name)
            if row is None and shield.verb == "step" and not shield.ended.is_set():
                row = self._waits.current(name, "step")
            if row is not None:
                self._commits.save(name, row.noted(waited=has_waited), turn)

        if name not in record.steps and record.notes_of(name).waited != has_waited:
            self._waited[name] = has_waited
            self._commits.queue(store)

    @asynccontextmanager
    async def timeout(
        self, name: str, timer: Callable[[], Awaitable[None]], *, is_cleanup: bool
    ) -> AsyncIterator[None]:
        """Run the block of a `run.timeout`, whose deadline passes the shields inside.

        If the block is part of a cleanup, that cleanup may catch the deadline's error and go on.
        The error is no bug if it ends the wait of a cancellation, since the branch has to end.
        """
        deadline, branch = _Deadline(is_cleanup), self._branches.current()
        _deadlines.set((*(outer := _deadlines.get()), deadline))
        expire = partial(self._expire, deadline, timer)
        try:
            async with self._loop.cancel_after(expire, is_shielded=is_cleanup):
                yield
        except BaseException as error:  # `DeadlinePassed` replaces the deadline's own
            is_own = isinstance(error, TimeoutError) or not any(
                isinstance(one, Exception) for one in leaves(error)
            )
            if not (is_own and deadline.has_ended_wait and self._commits.is_alive):
                raise
        finally:
            _deadlines.set(outer)
            if deadline.has_expired:
                branch.cancels = 0
            deadline.is_cleanup = deadline.has_expired = False
        if deadline.has_ended_wait:
            self._repeat_cancel(branch)
            raise DeadlinePassed(f"the block {name!r} has passed its deadline")

    async def _expire(
        self, deadline: _Deadline, timer: Callable[[], Awaitable[None]]
    ) -> None:
        try:
            await timer()
        except DeadlinePassed:
            self._pass_shields(deadline)
            raise
        self._pass_shields(deadline)

    def _pass_shields(self, deadline: _Deadline) -> None:
        deadline.has_expired = True
        for shield in self._shields.values():
            if deadline in shield.deadlines and not shield.is_interrupted:
                shield.expired = deadline
                if shield.is_waiting:
                    deadline.has_ended_wait = deadline.is_cleanup
                    self._branches.report(shield.name)
                    shield.interrupt()

    def refuse(self) -> None:
        """Interrupt all steps, since the run is over. asyncio's groups cancel a branch only once."""
        for shield in self._shields.values():
            shield.interrupt()


async def _interrupt_at_shutdown(shield: _StepShield) -> None:
    try:
        await shield.ended.wait()
    finally:
        if not shield.ended.is_set():
            shield.interrupt()


def end_waits(tasks: DurableTasks, turn: Turn, record: TaskRecord) -> None:
    """Give up the steps for which a cancellation waits, in the turn of an operator's cancel."""
    steps = record.open_steps.items() if record.is_running else ()
    names = [n for n, row in steps if row.notes.waited and row.notes.cancelled is None]
    entity = tasks.activation.name
    log_after(
        turn, [leftover("undo_skipped", entity, record, n, REMEDY) for n in names]
    )
    tasks.steps.note(record, names, turn, Notes(waited=False, cancelled=0))
