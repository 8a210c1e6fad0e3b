"""`ThreadWaits`: lets what follows a try wait for the threads that the try has left behind.

No timeout or cancellation ends a thread, or a job of an executor. It could act after the retry
or the undo of its step. So such work is noted for a try with a `timeout` or a `limit`, and for
one whose `EndPolicy` asks for that. `limits/thread_work.py` finds it.

- The next try of the step waits for it.
- The undos wait for it, if its step has an undo or is final (`undo/forward.py`).
- Its slot stays taken (`limits/step_slot.py`).

A thread may hang. So the first two log `step_left_running` after `WARN_AFTER`, and go on.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.runtime.patches import patch
from clusterkit.sagas.concurrency.running_tries import WARN_AFTER, RunningTries
from clusterkit.sagas.limits.thread_work import start_noted
from clusterkit.trio_internals import THREAD_START

if TYPE_CHECKING:
    from concurrent.futures import Future

    from clusterkit.sagas.steps.commits import StepCommits


EXECUTOR_POLL: Final = 0.05
"""Seconds between two looks at the work that a try has left in a thread or an executor."""


class ThreadWaits:
    """The threads of one run's tries.

    Attributes:
        work: What the last try of each open step has started, if that is noted.
    """

    def __init__(self, commits: StepCommits, tries: RunningTries) -> None:
        self._commits, self._tries, self._runtime = commits, tries, commits.runtime
        self.work: dict[str, set[Future[Any]]] = {}

    def watch(self, name: str) -> None:
        """Note the threads of the try that begins."""
        if name not in self.work:  # a slot has done this already
            self.work[name] = set()
            self._commits.loop.watch_executors(self._commits.tasks.server)
            patch(self._runtime, *THREAD_START, start_noted)

    async def wait(self, name: str) -> None:
        """Wait for the threads of a failed try.

        The task counts as working, so its `grace` keeps the retry from the next host.
        """
        deadline = self._runtime.now() + WARN_AFTER
        while self.must_wait(name, self.work[name], deadline):
            await self._commits.ask(trio.sleep, EXECUTOR_POLL)
            self._commits.require_alive()
        del self.work[name]

    def add_barrier(self, name: str, work: set[Future[Any]]) -> None:
        """Let later steps and the hook wait for the threads of a cancelled try."""
        key, deadline = f"{name} (thread)", self._runtime.now() + WARN_AFTER

        def check() -> None:
            if self.must_wait(name, work, deadline):
                self._runtime.timers.call_after(EXECUTOR_POLL, check)
            else:
                self._tries.discard(key)

        self._tries.add_alone(key)
        check()

    def must_wait(self, name: str, work: set[Future[Any]], deadline: float) -> bool:
        """Return whether a wait for threads goes on; log it if they outlast its deadline."""
        if all(future.done() for future in work.copy()):  # threads change it
            return False
        if self._runtime.now() < deadline:
            return True
        remedy = "the task goes on beside a thread or process of its last try; give that work a timeout of its own"
        self._commits.report("step_left_running", name, remedy=remedy)
        return False
