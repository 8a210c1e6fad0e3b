"""`HandlerStream`: the `Stream` that a handler on asyncio gets."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.stream import COLLECT_LIMIT, Stream
from clusterkit.aio.method_task import on_trio
from clusterkit.runtime.streams.end import YIELD_EVERY

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.aio.home import Home


class HandlerStream(Stream):
    """The end of a stream for a handler on asyncio.

    Only its waits run on trio. The asyncio task itself sends and takes each chunk, so a
    cancellation loses none.

    Args:
        stream: The same end, for trio.
        home: The node's.
    """

    __slots__ = ("_home", "_messages", "_turn")

    def __init__(self, stream: Stream, home: Home) -> None:
        super().__init__(stream._end)  # noqa: SLF001
        self._home = home
        self._turn = asyncio.Lock()
        self._messages = 0

    async def send(self, message: Any) -> None:
        """Send bytes or a message; see `Stream.send`."""
        end = self._end
        end.thread.require()
        async with self._turn:
            await self._yield_at_times()
            await self._check_sending()
            for chunk in end.transport.split(message):
                while end.outflow.credit <= 0 or end.transport.crowded:
                    await self._wait(end.wait_to_send)
                    await self._check_sending()
                end.transport.send_chunk(chunk)
                end.outflow.spend(chunk.size)

    async def __anext__(self) -> Any:
        """Return the next piece or message; see `Stream`."""
        end = self._end
        end.thread.require()
        await self._yield_at_times()
        while not end.inflow.chunks:
            if not await self._wait(end.wait_for_chunk):
                raise StopAsyncIteration
        return end.value_of(end.take())

    async def collect(self, limit: int = COLLECT_LIMIT) -> Any:
        """Receive everything; see `Stream.collect`."""
        return await self._wait(Stream(self._end).collect, limit)

    async def _wait(self, function: Callable[..., Awaitable[Any]], *args: Any) -> Any:
        try:
            return await on_trio(self._home, function, *args)
        except Exception:
            await self._await_cancellation()
            raise

    async def _check_sending(self) -> None:
        try:
            self._end.check_sending()
        except Exception:
            await self._await_cancellation()
            raise

    async def _await_cancellation(self) -> None:
        """Let a cancellation come before an error of the stream, as it does on trio.

        What closes a stream often cancels its handler too, and that takes a step of trio.
        """
        await on_trio(self._home, trio.lowlevel.checkpoint)

    async def _yield_at_times(self) -> None:
        self._messages += 1
        if self._messages % YIELD_EVERY == 0:
            await asyncio.sleep(0)
