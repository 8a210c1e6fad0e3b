"""`StepTurn`: one try of an update or a condition, as a turn of its entity.

The function runs in the task, as the block of `run.turn()` does. But its errors only undo
the turn, and so does a cancellation. A condition that stays false does not wait for the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.actors.turn import current_turn
from clusterkit.durable import dispatch
from clusterkit.runtime.process.tasks.turn import TaskTurn

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.durable.turn import Turn
    from clusterkit.sagas.steps.commits import StepCommits
    from clusterkit.sagas.waits.conditions import Reservation


class StepTurn(TaskTurn):
    """Runs a function in a turn, and keeps its changes only if it has a result.

    Args:
        conclude: Stores the outcome in the same turn, after any undo. It gets the encoded
            result, the error, or None for a condition that does not hold.
        reservation: Its place in the mailbox, if it has one already.
    """

    _turn: Turn

    def __init__(
        self,
        commits: StepCommits,
        conclude: Callable[[Turn, bytes | BaseException | None], None],
        reservation: Reservation | None,
    ) -> None:
        super().__init__(commits.run)
        self._commits = commits
        self._conclude = conclude
        self._reservation = reservation
        self._outcome: bytes | BaseException | None = None
        self._has_outcome = False
        self._is_gated = True
        self._settled = commits.new_event()

    async def call(self, function: Callable[[Turn], Awaitable[bytes | None]]) -> None:
        """Run the function in the turn, and wait until the store confirms that."""
        await self.__aenter__()
        current_turn.set(self._turn)
        try:
            try:
                self._outcome = await function(self._turn)
            except BaseException as error:  # a failed try, or a cancellation
                if not self.run.is_failure(error):
                    raise
                self._outcome = error
            self._has_outcome = True
        finally:
            current_turn.set(None)
            await self.__aexit__(None, None, None)
        await self._commits.wait_for(self._settled)
        if self._is_gated:
            self._commits.note_current()

    def _queue(self) -> None:
        if self._reservation is None:
            super()._queue()
        else:
            self._reservation.fill(self._take_turn)
            self._reservation = None

    async def run_block(self) -> None:
        """Let the function run, and queue its turn for the commit."""
        if (turn := self._commits.begin_turn(self._settled)) is None:
            self.refuse()
            return
        self._turn = turn
        await super().run_block()
        if isinstance(self._outcome, bytes):
            try:
                await dispatch.finish(turn)
            except Exception as error:  # noqa: BLE001 - the state cannot be stored
                self._outcome = error
        if not isinstance(self._outcome, bytes):
            dispatch.undo(turn)
        if self._has_outcome:
            self._conclude(turn, self._outcome)
            self._is_gated = self._outcome is not None or turn.has_effects
        self._outcome = None  # the traceback of an error holds this object
        if self._is_gated:
            turn.activation.end(turn)
        else:
            turn.activation.leave(turn)
            self._settled.set()
