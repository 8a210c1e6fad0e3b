"""`create_cluster` and `create_client` for asyncio."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from functools import wraps
from typing import TYPE_CHECKING, ParamSpec, TypeVar

from clusterkit.aio.bridge import Bridge, OnAsyncio
from clusterkit.aio.client import AioClient
from clusterkit.aio.loops import Mail, Waiter
from clusterkit.aio.node import AioNode
from clusterkit.bridge.creation import make_thread
from clusterkit.bridge.requests import Request
from clusterkit.client import creation as client_creation
from clusterkit.node import creation

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from contextlib import AbstractAsyncContextManager

    from clusterkit.bridge.thread import NodeThread
    from clusterkit.node.messaging import Messaging

P = ParamSpec("P")
F = TypeVar("F")


def _on_asyncio(
    create: Callable[P, AbstractAsyncContextManager[Messaging]],
    front: Callable[[Bridge], F],
) -> Callable[P, AbstractAsyncContextManager[F]]:
    """Return a context manager for asyncio with the signature of trio's.

    Args:
        create: That of trio.
        front: Returns what the block gets.
    """

    @wraps(create)
    @asynccontextmanager
    async def created(*args: P.args, **options: P.kwargs) -> AsyncIterator[F]:
        thread = make_thread(create, *args, **options)
        block = _Block(thread)
        await block.start()
        try:
            yield front(block.bridge)
        finally:
            await block.end()
        block.check()

    return created


class _Block:
    """The `async with` block of a node or client, and its thread.

    Args:
        thread: The thread, not yet started.

    Attributes:
        bridge: Leads to the thread.
    """

    def __init__(self, thread: NodeThread) -> None:
        self.bridge = Bridge(thread)
        self._thread = thread
        self._mail = mail = Mail(asyncio.get_running_loop())
        self._task = asyncio.current_task()
        self._is_open = self._was_cancelled = False
        self._ended = Waiter(mail)
        thread.loop = mail.loop

    async def start(self) -> None:
        """Start the node; return when it runs."""
        started, ended, waiter = Request(), Request(), Waiter(self._mail)
        started.tell = waiter.tell
        ended.tell = self._tell_end
        self._thread.start(started, ended)
        try:
            await waiter.wait()
        except asyncio.CancelledError:
            await self.end()
            raise
        started.outcome()
        self._thread.runtime.foreign = OnAsyncio(self.bridge)
        self._is_open = True
        if self._ended.is_told:  # it has died at once
            self.check()

    def _tell_end(self) -> None:
        self._ended.tell()
        self._mail.post(self._on_end)

    def _on_end(self) -> None:
        """Cancel the block if the node has died, since it can do nothing any more."""
        if self._is_open and self._task is not None:
            self._was_cancelled = self._task.cancel()

    async def end(self) -> None:
        """End the node, even if the task is cancelled meanwhile."""
        self._is_open = False
        self._thread.leave()
        is_cancelled = await self._ended.wait_through(self._thread.patience)
        if not self._ended.is_told:
            self._thread.log_held()
        if self._was_cancelled and self._task is not None:
            self._task.uncancel()
            self.check()
        if is_cancelled:
            raise asyncio.CancelledError

    def check(self) -> None:
        """Raise the error that has ended the node, if one has."""
        if self._thread.cause is not None:
            raise self._thread.cause


create_cluster = _on_asyncio(creation.create_cluster, AioNode)
create_cluster.__doc__ = """Run a node in its own thread, for the length of an `async with` block.

    See `clusterkit.create_cluster` for the arguments.
    """

create_client = _on_asyncio(client_creation.create_client, AioClient)
create_client.__doc__ = """Run a client in its own thread, for the length of an `async with` block.

    See `clusterkit.create_client` for the arguments.
    """
