"""How the node's thread reaches the tasks of an asyncio loop."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


class Mail:
    """Runs functions in an asyncio loop for other threads, many with one wake-up.

    Args:
        loop: The loop.

    Attributes:
        loop: The same.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._posted: deque[Callable[[], object]] = deque()
        self._is_awake = False

    def __repr__(self) -> str:
        return f"<Mail waiting={len(self._posted)}>"

    def post(self, function: Callable[[], object]) -> None:
        """Call a function in the loop, from any thread. It must not raise."""
        self._posted.append(function)
        if not self._is_awake:
            self._is_awake = True
            try:
                self.loop.call_soon_threadsafe(self._run_all)
            except RuntimeError:  # the loop is closed, and its tasks with it
                self._posted.clear()

    def _run_all(self) -> None:
        self._is_awake = False  # first: what is posted from now on wakes it again
        while self._posted:
            self._posted.popleft()()


class Waiter:
    """Lets an asyncio task wait for the end of a request.

    Args:
        mail: Leads to the task's loop.

    Attributes:
        is_told: Whether the end is known in the loop.
    """

    __slots__ = ("_future", "_mail", "is_told")

    def __init__(self, mail: Mail) -> None:
        self._mail = mail
        self._future: asyncio.Future[None] = mail.loop.create_future()
        self.is_told = False

    def tell(self) -> None:
        """Tell the task that the request has ended, from any thread."""
        self._mail.post(self.tell_here)

    def tell_here(self) -> None:
        """Do the same in the thread of the task."""
        self.is_told = True
        with suppress(RuntimeError):  # the loop is closed, and its tasks with it
            self.give_up()

    def give_up(self) -> None:
        """End the wait, whether or not the request has ended."""
        if not self._future.done():
            self._future.set_result(None)

    async def wait(self) -> None:
        """Wait for the end, or until `give_up` or a cancellation."""
        await self._future

    async def wait_through(self, seconds: float | None = None) -> bool:
        """Wait for the end even if the task is cancelled.

        Args:
            seconds: How long to wait at most; None for no limit.

        Returns:
            Whether the task was cancelled meanwhile. The caller has to raise that.
        """
        loop, was_cancelled, is_late = self._mail.loop, False, False

        def end() -> None:
            nonlocal is_late
            is_late = True
            self.give_up()

        timer = None if seconds is None else loop.call_later(seconds, end)
        while not (self.is_told or is_late):
            self._future = loop.create_future()
            try:
                await self._future
            except asyncio.CancelledError:
                was_cancelled = True
        if timer is not None:
            timer.cancel()
        return was_cancelled
