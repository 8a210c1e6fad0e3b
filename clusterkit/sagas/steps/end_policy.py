"""`EndPolicy`: how a task ends when it fails or is cancelled, and what that asks of its verbs.

`launch.py` chooses one policy for each run. This class is the interface, and the plain way to
end: a cancel cuts the run where it is, and its steps stay. The others are `undo/forward.py`
and `compensates/policy.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from clusterkit.sagas.children.child_step import ChildStep
from clusterkit.sagas.steps.tries import StepTries

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.store.tasks.step_rows import Step


class EndPolicy:
    """The plain policy. Its methods are in the order in which a run comes to them.

    Attributes:
        step_class: Carries out one `run.step`.
        child_class: Carries out one `run.child`.
    """

    step_class: type[StepTries] = StepTries
    child_class: type[ChildStep] = ChildStep

    def __init__(self, runner: StepRunner) -> None:
        self._commits, self._record = runner.commits, runner.record
        self._outcomes = runner.outcomes

    def follow(self, method: Awaitable[Any]) -> Awaitable[Any]:
        """Await the task's method, and decide how the run ends."""
        return method

    def enter(self, name: str, verb: str, *, is_stop: bool) -> None:
        """Note that a verb begins. `is_stop` is true for a `sleep` of 0 seconds."""

    def admit_wait(self) -> None:
        """Raise if no unfinished `sleep` or `until` may begin."""

    def interrupts(self, name: str) -> bool:
        """Return whether an open verb, which is in no try, has to fail now."""
        return False

    async def interrupt(self, name: str, verb: str) -> bool:
        """Store the failure of a verb if `interrupts` is true for it; return that value."""
        return False

    def expire(self, name: str, step: Step) -> Awaitable[None]:
        """Store that the deadline of a `run.timeout` has passed, unless that has to wait."""
        return self._outcomes.end_sleep(name, step)

    def end_block(self, name: str) -> None:
        """Raise an error if an expired `run.timeout` shall not end with a plain `TimeoutError`."""

    def note_outcome(self, name: str, *, has_failed: bool) -> None:
        """Note that the method gets an outcome. A timeout counts as a failure."""

    def leave(self, name: str, *, is_new: bool, is_cancelled: bool) -> None:
        """Note that a verb has ended. It `is_new` unless an earlier run has decided its end."""

    def refuse(self) -> None:
        """End the policy's own waits, since the run is over."""
