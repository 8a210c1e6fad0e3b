"""`SimulatedRestarts`: starts a saga from its top after each step, in a simulation.

So any test shows what a crash or parking would do to the saga. Such a restart stays within
its attempt, and stores nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.sagas.steps.arguments import ArgumentSnapshot

if TYPE_CHECKING:
    from clusterkit.sagas.steps.runner import StepRunner
    from clusterkit.store.tasks.step_rows import Step

MAX_RESTARTS: Final = 100
"""Each restart passes all steps so far, so their cost is quadratic."""

MAX_REPEATED: Final = 0.1
"""The most seconds that a restart may take to come back to where the saga is."""

MOMENT: Final = 1e-6
"""Virtual time passes only when all tasks wait. So a cancellation arrives within this."""


class SimulatedRestarts:
    """The restarts of one saga on one node.

    Attributes:
        left: How many may still come.
        last: The step after which the latest one came, until a run comes to it again.
        is_due: Whether the present run was cut for a restart.
        timeouts: The names of its `run.timeout`s. A restart loses none that is stored.
    """

    def __init__(self) -> None:
        self.left = MAX_RESTARTS
        self.last: str | None = None
        self.is_due = False
        self.timeouts: set[str] = set()
        # Each is kept until a run repeats it.
        self._arguments: dict[str, tuple[ArgumentSnapshot, Any]] = {}
        self.begin()

    def __repr__(self) -> str:
        return f"<SimulatedRestarts left={self.left}>"

    def begin(self) -> None:
        """Note that a run begins."""
        self._is_restart, self.is_due = self.is_due, False
        self._snapshot = ArgumentSnapshot()
        self._saved = 0.0  # the seconds of the run that its stored steps save the next
        self._saved_before: dict[str, float] = {}  # each unfinished step

    def enter(self, name: str, *, is_finished: bool) -> None:
        """Note that a verb begins."""
        if not is_finished:
            self._saved_before[name] = self._saved
        elif name == self.last:
            self.last = None

    def repeats(self, name: str, step: Step | None, arguments: Any) -> bool:
        """Return whether a step gets what it got before the restart, also in mutable objects.

        `step` is None unless it is finished.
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
        """End the run as a verb returns, if that verb is new and a restart would lose nothing."""
        if (before := self._saved_before.pop(name, None)) is None:
            return
        run, commits, waits = runner.run, runner.commits, runner.waits
        now = commits.now()
        self._saved = max(self._saved, before + now - waits.open[name])
        stored = self.timeouts & commits.record.open_steps.keys()
        if (
            self.left > 0
            and waits.open.keys() - stored == {name}
            and now - run.began - self._saved <= MAX_REPEATED
            and self.last not in runner.replay.unreached  # or it may never advance
            and commits.is_alive
            and not (run.turns or commits.is_entity_leaving)
            and waits.volatile.loss() is None
            and not runner.cancelled.unstored
        ):
            self.left, self.last, self.is_due = self.left - 1, name, True
            run.cut()
            await commits.ask(trio.sleep, MOMENT)
            raise run.no_turn()
