"""`Shutdown`: whether a node has ended. `node/shutdown.py` has the steps."""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


class Shutdown:
    """Runs a node's shutdown once, however many callers ask for it.

    No caller waits for ever: the shutdown finishes, or the next caller continues it,
    or `cut` ends it for all.
    """

    def __init__(self) -> None:
        self._over = trio.Event()
        self._done: trio.Event | None = None
        self._scope = trio.CancelScope()
        self._at_end: list[Callable[[], object]] = []
        self._at_cut: list[Callable[[], object]] = []

    def __repr__(self) -> str:
        state = "over" if self.over else "under way" if self._done else "not begun"
        return f"<Shutdown {state}>"

    @property
    def over(self) -> bool:
        """Whether the node has shut down."""
        return self._over.is_set()

    async def wait(self) -> None:
        """Wait until the node has shut down; do not start the shutdown."""
        await self._over.wait()

    def at_end(self, function: Callable[[], object]) -> None:
        """Call a function as soon as the node has shut down; it must not raise."""
        self._at_end.append(function)

    def at_cut(self, function: Callable[[], object]) -> None:
        """Call a function at `cut`, even after the shutdown; it must not raise."""
        self._at_cut.append(function)

    def _finish(self) -> None:
        self._over.set()
        while self._at_end:
            self._at_end.pop()()

    async def run(self, end: Callable[[], Awaitable[object]]) -> None:
        """Shut the node down, or wait until another caller has done so.

        Args:
            end: Runs the steps of the shutdown; called unless another caller's `end` is
                running.

        Cancellation:
            Cancels `end`. The next caller starts it again.
        """
        while not self.over:
            if self._done is not None:
                await self._done.wait()
                continue
            self._done = done = trio.Event()
            try:
                with self._scope:
                    await end()
                self._finish()
            finally:
                self._done = None
                self._scope = trio.CancelScope()
                done.set()

    def cut(self) -> None:
        """End the shutdown now and skip the steps that are left, as a crash would."""
        self._finish()
        self._scope.cancel()
        while self._at_cut:
            self._at_cut.pop()()
