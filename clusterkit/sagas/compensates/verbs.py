"""How `run.step` and `run.child` behave in a compensating saga that is asked to end."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from clusterkit.sagas.children.child_step import ChildStep
from clusterkit.sagas.children.outbox import cancel_child, sent_level
from clusterkit.sagas.steps.tries import StepTries
from clusterkit.store.tasks.step_notes import Notes

if TYPE_CHECKING:
    from clusterkit.sagas.compensates.policy import RequestPolicy
    from clusterkit.store.tasks.step_rows import Step


class RequestTries(StepTries):
    """Checks for a request to end before each try. A try that has begun is not interrupted."""

    _watches_threads = True

    @property
    def _policy(self) -> RequestPolicy:
        return cast("RequestPolicy", self._runner.policy)

    async def _reserve(self, *, is_unbegun: bool = False) -> bool:
        """Wait for a slot, and then remove the note `unbegun` from the step."""
        commits, policy, name = self._runner.commits, self._policy, self.name
        if await policy.interrupt(name, "step"):
            return False
        await super()._reserve(is_unbegun=policy.is_unbegun(name))
        if commits.record.notes_of(name).unbegun:
            if await policy.interrupt(name, "step"):
                return False
            await commits.commit(commits.noting(Notes(unbegun=None), name))
        return True

    async def _check_revision(self) -> Step | None:
        step = await super()._check_revision()
        return step if step and self._policy.begin_try(self.name) else None

    async def _after_failure(self) -> None:
        # Wait for the step's threads, because a compensation may follow.
        if self.name in self._runner.threads.work:
            await self._runner.threads.wait(self.name)


class RequestChild(ChildStep):
    """Forwards a request to end to the child, and still waits for the child's outcome."""

    async def _wait_for_change(self, name: str) -> None:
        runner, record = self._runner, self._runner.record
        is_asked = runner.policy.interrupts(name)
        if is_asked and sent_level(record, record.open_steps[name]) < record.asked:
            await self._await_admission()
            ask = partial(cancel_child, record=record, name=name, level=record.asked)
            await runner.commits.commit(ask)
        else:
            await super()._wait_for_change(name)
