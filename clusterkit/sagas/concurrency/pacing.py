"""`Pacing`: lets a wide task group begin its steps a slice at a time.

Thousands of branches may reach their steps in one pass of the event loop. To begin all those
steps in that pass would block the host for seconds.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.actors.runner import Latch
    from clusterkit.sagas.steps.commits import StepCommits

SLICE: Final = 250
"""How many steps and waits may begin in one pass of the loop, while none ends."""


class Pacing:
    """Holds back the steps and waits of a burst, and lets them begin in the order they came.

    Attributes:
        slices: For each slice that waits for its pass, the event that begins it.
    """

    def __init__(self, commits: StepCommits) -> None:
        self._commits = commits
        self.slices: deque[Latch] = deque()
        self._burst = 0

    @property
    def is_full(self) -> bool:
        """Whether the next step or wait would be held back."""
        return self._burst >= SLICE

    async def wait(self) -> None:
        """Wait until a step or wait may begin."""
        self._burst += 1
        if self._burst > SLICE:
            if not self.slices:
                self._commits.runtime.timers.call_after(0, self._begin_slice)
            if not self.slices or self._burst % SLICE == 1:
                self.slices.append(self._commits.new_event())
            try:
                await self.slices[-1].wait()
            except BaseException:
                self._commits.note_interruption()
                raise
            self._commits.require_alive()

    def leave(self) -> None:
        """Record that a step or wait has ended. No later one overtakes those that wait here."""
        if not self.slices:
            self._burst = 0

    def _begin_slice(self) -> None:
        self.slices.popleft().set()
        if self.slices:
            self._commits.runtime.timers.call_after(0, self._begin_slice)
