"""`Tails`: lets a cancel or a deadline wait through the plain steps after a final step.

An order that has shipped must also capture the money. The steps and updates that follow a final
step, up to the next *stop*, are its *tail*. A stop is a wait, a child, or a step that is final or
has an undo. While a tail lasts, the final step has the note `runs_on`, and `TaskRecord.tails`
lists it.

Where it is unclear whether a cancel may skip what follows a final step, the saga becomes stuck.
That happens without any cancel, so that the first test shows it. Another final step may be the
capture, or the next round of a loop. A child may capture, or bill for months. Other branches
could put a cancel off for ever; one that was already in a step or wait is not affected. A saga
that runs as a child does not become stuck, since its parent decides whether a cancel reaches it.

The deadline of a `run.timeout` that begins in a tail does not wait, since it is meant to limit
the steps in its block. A timeout whose block ends while its deadline waits ends normally.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, TypeAlias, cast

from clusterkit.store.tasks.step_notes import Notes

if TYPE_CHECKING:
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.sagas.undo.final_steps import FinalSteps
    from clusterkit.sagas.undo.forward import UndoPolicy

Role: TypeAlias = Literal["plain", "stop", "final step", "child"]
"""What a step or wait is to a tail. The last two are stops that must not follow a final step."""


class Tails:
    """Follows the tails of one run."""

    def __init__(self, runner: StepRunner, finals: FinalSteps) -> None:
        self._runner, self._finals = runner, finals
        self._commits, self._record = runner.commits, runner.record
        # A child's parent decides whether to cancel it, and an older run cannot change its steps.
        self._may_refuse = not (self._record.parent or self._record.is_older())
        self._open: dict[str, tuple[object, Role]] = {}  # each with its branch
        # The final step that has returned last, until the run has passed a stop.
        self._final: str | None = None
        self._beside: set[object] = set()  # the branches that were busy at that time
        self._has_branches = False
        self._timeouts: set[str] = set()  # the open blocks that have begun since
        self._protected: str | None = None  # the step of the tail that is in progress

    def __repr__(self) -> str:
        return f"<Tails of {self._record.label} after={self._final!r}>"

    def _follows_final(self, branch: object) -> bool:
        is_in_method = self._runner.divergence.is_in_method
        return self._final is not None and (is_in_method or branch not in self._beside)

    def _set_final(self, name: str | None) -> None:
        self._final, self._timeouts = name, set()

    async def enter(self, name: str, role: Role) -> None:
        """Begin a step or wait: protect it, end the tail before it, or make the saga stuck."""
        record, branch = self._record, self._runner.loop.current_task()
        self._open[name] = branch, role
        follows = self._follows_final(branch)
        if not (follows or record.tails):
            return
        is_past = record.acted(name) or record.notes_of(name).cancelled is not None
        if role != "plain":
            if follows and role != "stop":
                self._refuse(name, f"is a {role} that follows a final step")
            # A replay passes the stops before the final step. But rows of 0.11.0 may still have
            # the note `runs_on`, so a stored stop after that step must end the tail.
            if self._protected is None and (self._final in record.tails or not is_past):
                await self._commit_end()
        elif follows and not is_past:
            await self._protect(name)

    async def _protect(self, name: str) -> None:
        is_alone = len(self._open) == 1 and self._runner.divergence.is_in_method
        if self._has_branches or not is_alone:
            self._refuse(name, "follows a final step beside other branches")
            return
        if timeouts := [*self._timeouts]:
            await self._commits.check()  # meanwhile the deadlines are stored
        if any(map(self._has_passed, timeouts)):
            await self._commit_end()
        elif (final := self._final) is not None:
            self._protected = name
            # The step may have finished under release 0.11.0, or before it was final.
            if final not in self._record.tails:
                note = self._commits.noting(Notes(runs_on=True), final)
                await self._commits.commit(note)

    def _has_passed(self, timeout: str) -> bool:
        row = self._record.step(timeout)
        return row is not None and self._runner.waits.has_passed(timeout, row)

    def _refuse(self, name: str, what: str) -> None:
        if self._may_refuse and not self._record.step(name):
            self._runner.divergence.report(
                name,
                f"{what}, so it is unclear whether a cancel may skip it",
                "if it may, put run.sleep(name, 0) before it; if not, put both into a child "
                "with final=True, but only for new runs, or the final step acts again",
            )

    def enter_timeout(self, name: str) -> None:
        """Begin a `run.timeout`. If it begins in a tail, its deadline does not wait for that."""
        if self._final is not None:
            self._timeouts.add(name)

    async def expire(self, name: str) -> None:
        """End the tail at the deadline of a `run.timeout` that has begun in it."""
        if name in self._timeouts:
            await self._commit_end()

    def leave(self, name: str, *, has_returned: bool) -> None:
        """End a step or wait. Also end the tail if other branches could prolong it for ever."""
        record = self._record
        if name in self._timeouts and name in record.steps:
            self._set_final(None)
        self._timeouts.discard(name)
        branch, role = self._open.pop(name, (None, "plain"))
        if has_returned and record.notes_of(name).final:
            self._set_final(name)
            self._beside = {other for other, _ in self._open.values()}
            is_in_method = self._runner.divergence.is_in_method
            self._has_branches = bool(self._open) or not is_in_method
        elif role != "plain" and self._follows_final(branch):
            self._set_final(None)
        if name == self._protected or name in record.tails:
            self._protected = None
            if (self._open or self._final is None) and self._commits.is_alive:
                self._has_branches = True
                self._commits.queue(self.end)

    async def _commit_end(self) -> None:
        if self._record.tails:
            await self._commits.commit(self.end)

    def end(self, turn: Turn) -> None:
        """Let a cancel or a deadline take effect again, as part of a turn."""
        self._commits.noting(Notes(runs_on=None), *self._record.tails)(turn)
        turn.after_commit(self._finals.note_outcome)
        if self._record.is_undoing:
            self._commits.is_stopped = True
            turn.after_commit(cast("UndoPolicy", self._runner.policy).stop)
