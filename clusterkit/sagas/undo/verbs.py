"""What `undo=` and `final=` change in a `run.step` and a `run.child`."""

from __future__ import annotations

from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, cast

from clusterkit.sagas.children.child_step import ChildStep
from clusterkit.sagas.steps.tries import StepTries, Tried
from clusterkit.store.tasks.step_rows import UNDO, Step

if TYPE_CHECKING:
    from clusterkit.actors.tasks.run import StepCall
    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.outcomes import Codec
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.sagas.undo.forward import UndoPolicy


LAST_TRY: Final = 60.0
"""Seconds that a try without a `timeout` has to end, once its verb is cancelled.
After as long, an operator may skip an undo that hangs."""


class UndoTries(StepTries):
    """Declares the undo or marks the step before its first try, and shields each try."""

    _watches_threads = True

    def __init__(self, runner: StepRunner, name: str, call: StepCall) -> None:
        super().__init__(runner, name, call)
        self._policy = cast("UndoPolicy", runner.policy)
        self._is_untried = False  # whether this run has just declared or marked it

    async def outcome(self) -> Any:
        """Finish the step. One that neither has an undo nor is final gets plain tries."""
        runner, policy, name, call = self._runner, self._policy, self.name, self.call
        await policy.check_undo(name, call)
        final = policy.is_final(name, call.undo, call.final)
        step = self if final or call.undo is not None else StepTries(runner, name, call)
        finish = partial(runner.finish_step, step)
        return await policy.outcome(name, "step", call.function, finish, is_final=final)

    async def try_and_store(self, codec: Codec) -> None:
        """Make one try in a shield. A final step has one shield around all of its tries."""
        work = partial(super().try_and_store, codec)
        if self.name in self._policy.finals.open:
            await self._policy.admit_final(self.name)
            await work()
        else:
            seconds = LAST_TRY if self.call.timeout is None else inf
            await self._policy.shield(self.name, seconds, work)

    async def _confirm(self) -> Step | None:
        policy, name = self._policy, self.name
        await self._declare()
        step = await super()._confirm()
        is_wanted = not (policy.finals.is_new(name) or policy.shields[name].is_hurried)
        if step is None or not (is_wanted or name in self._runner.record.finals):
            return None
        is_first, self._is_untried = self._is_untried, False
        policy.begun.add(name)
        return step.noted(first=is_first or None)

    async def _declare(self) -> None:
        """Before the first try, commit the undo, or that the step is final."""
        policy, name, commits = self._policy, self.name, self._runner.commits
        if name in policy.undeclared:
            is_first = commits.record.step(UNDO + name) is None
            await commits.commit(partial(policy.declare, name))
            self._is_untried |= is_first
        elif policy.finals.is_new(name) and not policy.shields[name].is_hurried:
            policy.begun.add(name)  # a cancellation would leave the turn queued
            await commits.commit(partial(policy.finals.mark, name))
            self._is_untried = True

    async def _store(self, step: Step, tried: Tried, **options: bool) -> None:
        step = self._policy.noted(self.name, step)
        await super()._store(step, tried, outlasts_stop=True)
        # Later outcomes must not pass it while it leaves its shield.
        self._runner.precedence.order.reserve(self.name)


class UndoChild(ChildStep):
    """Declares the undo or marks the step in the commit that starts the child."""

    def __init__(self, runner: StepRunner, *call: Any) -> None:
        super().__init__(runner, *call)
        self._policy = cast("UndoPolicy", runner.policy)
        self.undo = self.kwargs.pop("undo", None)

    def _pop_final(self) -> object:
        return self.kwargs.pop("final")

    async def outcome(self, name: str) -> Any:
        """Finish the step, in a shield if it is final."""
        policy, option = self._policy, False if self.final is None else self.final
        await policy.check_undo(name, self)
        final = self._is_final = policy.is_final(name, self.undo, option)
        finish, task = partial(self._finish, name), self.spec.function
        return await policy.outcome(name, "child", task, finish, is_final=final)

    async def _finish(self, name: str) -> None:
        await self._runner.finish_child(name, self)
        if self._is_final:  # later outcomes must not pass it while it leaves its shield
            self._runner.precedence.order.reserve(name)

    async def start(self, name: str) -> None:
        """Start the child; a final one only when it may be marked."""
        await self._policy.admit_final(name)
        await super().start(name)

    def _save(self, name: str, step: Step, turn: Turn) -> None:
        policy = self._policy
        if not self._is_final:
            super()._save(name, step, turn)
        elif name in policy.shields and not policy.shields[name].is_hurried:
            policy.finals.mark(name, turn, step)
        if self._runner.record.open_child(name):
            policy.declare(name, turn)
