"""`TaskTurn`: the block of `run.turn()`, during which an actor handles no message.

The task queues a callback in the mailbox. When the message loop runs that callback, it lets
the block begin and waits for its end. So the rest of the runtime sees the block as one
message.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from clusterkit.actors.tasks.methods import current_task_turn
from clusterkit.actors.time_limits import raising_line
from clusterkit.runtime.crash_barrier import leaves

if TYPE_CHECKING:
    from types import TracebackType

    from clusterkit.runtime.process.tasks.run import Run


class TaskTurn:
    """One turn of a task.

    `run_block` runs in the actor's trio task. The other methods run in that of the block.

    Attributes:
        run: The run of the task that has requested the turn.
        is_open: Whether the block is running, while the message loop waits for it.
        task: The trio task that runs the block, or waits for it on asyncio.
    """

    def __init__(self, run: Run) -> None:
        self.run = run
        self.is_open = False
        self.task: trio.lowlevel.Task | None = None
        self._error: BaseException | None = None
        self._decided, self._over = trio.Event(), trio.Event()

    def __repr__(self) -> str:
        return f"<TaskTurn of {self.run.label}{' open' if self.is_open else ''}>"

    async def __aenter__(self) -> None:
        run, tasks = self.run, self.run.tasks
        self._require_possible()
        self.task = tasks.process.runtime.thread.task()
        run.turns[self] = None
        self._queue()
        try:
            await tasks.wait(self._decided)
        except BaseException:
            self._release()
            raise
        if not self.is_open:
            self._release()
            raise self._refusal()
        current_task_turn.set(self)

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        current_task_turn.set(None)
        if error is not None:
            self._error = self._as_crash(error)
            self.failed(self._error)
        self._release()

    def _queue(self) -> None:
        self.run.tasks.process.queue_callback(self._take_turn, self.run.name)

    def _require_possible(self) -> None:
        run = self.run
        run.tasks.process.runtime.thread.require()
        if run.outcome is not None:
            raise self._refusal()
        if run.tasks.blocks_actor():
            raise RuntimeError(
                f"run.turn() of {run.label} would wait for ever, since this code is in a "
                "turn or a handler already; remove the inner block"
            )
        if self.task is not None:
            raise RuntimeError("this turn was used already; call run.turn() again")
        if run.is_cancelled:
            raise self._refusal()

    def _refusal(self) -> BaseException:
        if self.run.outcome is None or self.run.was_interrupted:
            return self.run.no_turn()
        return RuntimeError(
            f"the task {self.run.label} has ended, so it gets no turn; its hook needs none"
        )

    def _as_crash(self, error: BaseException) -> BaseException:
        """Return the error that crashes the actor; a cancellation becomes a `RuntimeError`."""
        if all(isinstance(one, Exception) for one in leaves(error)):
            return error
        line = raising_line(error)
        return RuntimeError(
            f"a turn of the task {self.run.label} was cut short by "
            f"{type(error).__name__}{f' at {line}' if line else ''}, so the state may be "
            "half changed; put timeouts inside the block, or wait before it"
        )

    def failed(self, error: BaseException) -> None:
        """Cancel the task without its hook, since an error in its block crashes the actor."""
        self.run.tasks.crash = error
        self.run.cut()

    def refuse(self) -> None:
        """End the wait for the turn, if it has not begun."""
        self._decided.set()

    def _release(self) -> None:
        self.is_open = False
        del self.run.turns[self]
        self._decided.set()
        self._over.set()
        if self.run.is_cancelled:
            self.run.cancel()

    async def _take_turn(self) -> None:
        if not self._decided.is_set():
            await self.run_block()

    async def run_block(self) -> None:
        """Let the block run, and wait for its end; raise its error."""
        tasks = self.run.tasks
        self.is_open, tasks.open_turn = True, self
        self._decided.set()
        try:
            await self._over.wait()
        except trio.Cancelled:  # the actor's time to stop is over, as for a handler
            self.is_open = False
            self.run.cut()
            raise
        finally:
            tasks.open_turn = None
        if self._error is not None:
            raise self._error
