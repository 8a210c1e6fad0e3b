"""`SimulatedRestarts`: starts a saga from its top after each step, in a simulation.

That way, any test shows what a crash or parking would do to the saga. Such a restart does not
count as a new attempt, and stores nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.sagas.steps.arguments import ArgumentSnapshot

if TYPE_CHECKING:
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.store.tasks.step_rows import Step

MAX_RESTARTS: Final = 100
"""The most restarts of one saga. Each restart replays all steps so far, so the total cost is
quadratic."""

MAX_REPEATED: Final = 0.1
"""A saga is not restarted if its replay would need more than this many seconds to catch
up."""

MOMENT: Final = 1e-6
"""A sleep that is long enough for a cancellation to arrive, because virtual time advances
only when all tasks wait."""


class SimulatedRestarts:
    """The restarts of one saga on one node.

    Attributes:
        left: How many more restarts may happen.
        last: The step that the latest restart followed, until a run reaches that step again.
        is_due: Whether the current run was interrupted for a restart.
        timeouts: The names of the saga's `run.timeout` blocks. Once its deadline is stored,
            such a timeout survives a restart.
    """

    def __init__(self) -> None:
        self.left = MAX_RESTARTS
        self.last: str | None = None
        self.is_due = False
        self.timeouts: set[str] = set()
        # The arguments of each step, kept until a later run has repeated the step.
        self._arguments: dict[str, tuple[ArgumentSnapshot, Any]] = {}
        self.begin()

    def __repr__(self) -> str:
        return f"<SimulatedRestarts left={self.left}>"

    def begin(self) -> None:
        """Record that a run begins."""
        self._is_restart, self.is_due = self.is_due, False
        self._snapshot = ArgumentSnapshot()
        # The seconds of this run that a replay will skip, because their steps are stored.
        self._skipped_time = 0.0
        # The value of `_skipped_time` when each unfinished step began, and the time then.
        self._skipped_before: dict[str, tuple[float, float]] = {}

    def enter(self, name: str, now: float, *, is_finished: bool = False) -> None:
        """Record that a step or wait begins. The cursor of `run.each` begins before its items."""
        if not is_finished:
            self._skipped_before.setdefault(name, (self._skipped_time, now))
        elif name == self.last:
            self.last = None

    def forget(self, names: list[str]) -> None:
        """Drop what is known of the steps of a finished item."""
        for name in names:
            self._arguments.pop(name, None)
            self._skipped_before.pop(name, None)
            self.timeouts.discard(name)

    def repeats(self, name: str, step: Step | None, arguments: Any) -> bool:
        """Return whether a step has the same arguments as before the restart, even inside objects.

        `step` is the stored step if that is finished, and otherwise None.
        """
        if not self.left:
            return True
        self._snapshot.add(arguments)
        if step is None:
            self._arguments[name] = self._snapshot, arguments
        elif name in self._arguments:
            now, (then, earlier) = self._snapshot, self._arguments[name]
            is_compared = self._is_restart or step.notes.diverged
            if is_compared and now.texts(arguments, then) != then.texts(earlier, now):
                return False
            del self._arguments[name]
        return True

    async def restart_after(self, runner: StepRunner, name: str) -> None:
        """End the run when a new step or wait returns, if a restart would lose nothing."""
        if name not in self._skipped_before:
            return
        run, commits, waits = runner.run, runner.commits, runner.waits
        (before, began), now = self._skipped_before.pop(name), commits.now()
        self._skipped_time = max(self._skipped_time, before + now - began)
        stored = self.timeouts & commits.record.open_steps.keys()
        if (
            self.left > 0
            and waits.open.keys() - stored == {name}
            and now - run.began - self._skipped_time <= MAX_REPEATED
            # Otherwise the saga might restart for ever without advancing.
            and self.last not in runner.replay.unreached
            and commits.is_alive
            and not (run.turns or commits.is_entity_leaving)
            and waits.volatile.loss() is None
            and not runner.cancelled.unstored
        ):
            self.left, self.last, self.is_due = self.left - 1, name, True
            run.cut()
            await commits.ask(trio.sleep, MOMENT)
            raise run.no_turn()
