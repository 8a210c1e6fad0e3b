"""`MoveDeferral`: leaves a run's next steps to the host that takes its entity over.

When an entity is being handed over or its host is shutting down, a new try might be
interrupted halfway. So a call such as `run.step` waits here instead. The call waits
until the run is interrupted, or until the entity stays after all.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from clusterkit.sagas import attempts

if TYPE_CHECKING:
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.waits.waiting_verbs import WaitingVerbs


class MoveDeferral:
    """Blocks steps and waits until their run is interrupted, or the move is called off.

    Attributes:
        has_deferred: Whether a step or wait is left to the next host.
    """

    def __init__(self, commits: StepCommits, verbs: WaitingVerbs) -> None:
        self._commits, self._verbs, self._runtime = commits, verbs, commits.runtime
        self.has_deferred = False
        self._woken: trio.Event | None = None

    async def defer(self, name: str) -> None:
        """Leave a step or wait to the next host. Returns only if the entity stays after all.

        Cancellation:
            Only the end of the run ends the wait. Otherwise a deploy would make a timeout
            around the step expire.
        """
        self._verbs.waiting[name] = None
        self._verbs.note_change()
        self.has_deferred = True
        try:
            await self._outlast_move()
        finally:
            self.has_deferred = self._commits.is_entity_leaving
        self._verbs.resume(name)

    async def defer_end(self) -> None:
        """Keep the task from ending on this host, if a step or wait is left to the next host.

        The task's method may have ended only because a timer fired while that step or wait
        was blocked.
        """
        if self.has_deferred:
            await self._outlast_move()

    async def _outlast_move(self) -> None:
        while self._commits.is_entity_leaving:
            await self._commits.ask(self._block_shielded)
            self._commits.require_alive()

    async def _block_shielded(self) -> None:
        if self._commits.is_alive and self._runtime.nursery is not None:
            if self._woken is None or self._woken.is_set():
                self._woken = trio.Event()
                self._runtime.spawn(self._watch_move, self._woken)
            with trio.CancelScope(shield=True):
                await self._woken.wait()
        await trio.lowlevel.checkpoint()

    async def _watch_move(self, over: trio.Event) -> None:
        """Set `over` when the move is called off, or the node stops."""
        try:
            while self._commits.is_entity_leaving and not over.is_set():
                with trio.move_on_after(attempts.MOVE_CHECK):
                    await over.wait()
        finally:
            over.set()

    def wake(self) -> None:
        """Wake the deferred steps and waits, so that they check whether their run has ended."""
        if self._woken is not None:
            self._woken.set()
