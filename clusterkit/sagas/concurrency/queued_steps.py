"""`QueuedSteps`: makes a compensation wait for steps that `gather` has left in a limit's queue.

Say `asyncio.gather` runs 100 steps under a limit of 5, and the third fails. `gather` raises,
but most of the other steps still wait for a slot, and will act later. `RunningTries` does not
cover them, since their tries have not begun. So the compensation waits here, until each
queued step has had its first try. It also waits for children that *clean up*, which means
that they reverse their own steps when cancelled.

A queue can be long, so a failure causes this wait only if it ends its branch. Other branches
that were inside a step or wait at that moment are not compensating, so they continue
without this wait.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

import trio

if TYPE_CHECKING:
    from clusterkit.sagas.waits.step_waits import StepWaits


class QueuedSteps:
    """Tracks steps with a limit until their first try ends, and awaited children that clean up.

    Attributes:
        failures: How many branches have ended because a step failed.
        children: How many calls of `run.child` await a child that reverses its own steps
            when cancelled.
    """

    def __init__(self, waits: StepWaits) -> None:
        self.failures = self.children = 0
        self._siblings: WeakSet[Any] | None = None
        self._waits = waits
        # Each step, with the value of `failures` when it was added.
        self._steps: OrderedDict[str, int] = OrderedDict()
        self._blocked: dict[str, None] = {}
        self._watched: dict[Any, None] = {}

    def __repr__(self) -> str:
        return f"<QueuedSteps steps={len(self._steps)} failures={self.failures}>"

    def watch(self, branch: Any) -> None:
        """Record that a step raises in a branch; count a failure if that branch ends with an error.

        Only asyncio needs this. A nursery of trio cancels the other branches.
        """
        is_new = self._steps and branch not in self._watched
        if is_new and not isinstance(branch, trio.lowlevel.Task):
            self._watched[branch] = None
            branch.add_done_callback(self._count)

    def _count(self, branch: Any) -> None:
        if branch in self._watched and branch.done():
            del self._watched[branch]
            # Do not call `exception()`: asyncio would then no longer log an error that
            # nobody retrieves.
            self.failures += getattr(branch, "_exception", True) is not None

    def update_failures(self) -> int:
        """Return `failures`, including a failed branch whose callback has not run yet."""
        # A task that awaits the branch may run before the branch's callback does.
        if self._watched:
            self._count(next(reversed(self._watched)))
        return self.failures

    def add(self, name: str) -> None:
        """Record that a step is about to ask for its first slot, or to await a child.

        Only a child that reverses its own steps when cancelled is recorded.
        """
        self._steps[name] = self.failures

    def add_sibling(self, branch: object) -> None:
        """Record a branch that was in a step or wait when another branch failed.

        Such a branch is not compensating.
        """
        # There is no branch while Python closes an abandoned coroutine.
        if branch is not None:
            self._siblings = self._siblings or WeakSet()
            self._siblings.add(branch)

    def blocks(self, branch: object, failures: int) -> bool:
        """Return whether a step must call `wait`; see that method for `failures`."""
        return self._has_earlier(failures) and branch not in (self._siblings or ())

    def _has_earlier(self, failures: int) -> bool:
        return next(iter(self._steps.values()), failures) < failures

    async def wait(self, name: str, failures: int) -> None:
        """Delay a step until the steps that were queued before a failure have had a try.

        `failures` is the count of failures when the step began. Later failures do not count.
        """
        while self._has_earlier(failures):
            self._blocked[name] = None
            if self.children:
                await self._waits.wait_without_row(name)
            else:
                await self._waits.wait_for_wake(name, may_park=False)
        self._waits.resume(name)

    def discard(self, name: str) -> None:
        """Record that a try, a step or a wait has ended."""
        if name in self._steps and not self._has_earlier(self._steps.pop(name) + 1):
            blocked, self._blocked = self._blocked, {}
            for other in blocked:
                self._waits.wake_step(other)
