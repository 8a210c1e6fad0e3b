"""How a caller of `in_process` waits: on trio, or by blocking its thread.

`aio/processes.py` has the waits on asyncio.
"""

from __future__ import annotations

import select
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Protocol

import trio

if TYPE_CHECKING:
    from concurrent.futures import Future


class CallerWaits(Protocol):
    """The waits that a call needs."""

    async def checkpoint(self) -> None:
        """Let other tasks run."""

    async def until_done(self, future: Future[Any]) -> None:
        """Wait for a future that any thread may complete."""

    async def until_ready(self, descriptor: int, *, to_write: bool) -> None:
        """Wait until a socket can be read, or written."""


class TrioWaiter:
    """The `CallerWaits` of a task of trio."""

    async def checkpoint(self) -> None:
        """Let other tasks run."""
        await trio.lowlevel.checkpoint()

    async def until_done(self, future: Future[Any]) -> None:
        """Wait for a future that any thread may complete."""
        done, token = trio.Event(), trio.lowlevel.current_trio_token()

        def wake(_: object) -> None:
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(done.set)

        future.add_done_callback(wake)
        await done.wait()

    async def until_ready(self, descriptor: int, *, to_write: bool) -> None:
        """Wait until a socket can be read, or written."""
        wait = trio.lowlevel.wait_writable if to_write else trio.lowlevel.wait_readable
        await wait(descriptor)


class ThreadWaiter:
    """The `CallerWaits` of a thread. They block, so the caller's coroutine never suspends."""

    async def checkpoint(self) -> None:
        """Do nothing, since a thread has no other tasks."""

    async def until_done(self, future: Future[Any]) -> None:
        """Wait for a future that any thread may complete."""
        future.result()

    async def until_ready(self, descriptor: int, *, to_write: bool) -> None:
        """Wait until a socket can be read, or written."""
        poller = select.poll()
        poller.register(descriptor, select.POLLOUT if to_write else select.POLLIN)
        poller.poll()
