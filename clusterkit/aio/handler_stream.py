"""`HandlerStream`: the `Stream` that a handler on asyncio gets."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.stream import COLLECT_LIMIT, Stream
from clusterkit.aio.method_task import on_trio
from clusterkit.runtime.streams.end import YIELD_EVERY

if TYPE_CHECKING:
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
                    await on_trio(self._home, end.wait_to_send)
                    await self._check_sending()
                end.transport.send_chunk(chunk)
                end.outflow.spend(chunk.size)

    async def __anext__(self) -> Any:
        """Return the next piece or message; see `Stream`."""
        end = self._end
        end.thread.require()
        await self._yield_at_times()
        while not end.inflow.chunks:
            if not await on_trio(self._home, end.wait_for_chunk):
                raise StopAsyncIteration
        return end.value_of(end.take())

    async def collect(self, limit: int = COLLECT_LIMIT) -> Any:
        """Receive everything; see `Stream.collect`."""
        return await on_trio(self._home, Stream(self._end).collect, limit)

    async def _check_sending(self) -> None:
        """Raise an error if nothing can be sent any more.

        What closes a stream often cancels its handler too. That takes a step of trio to
        arrive, and must come first, as it does on trio.
        """
        if self._end.failure is not None or self._end.over:
            await on_trio(self._home, trio.lowlevel.checkpoint)
        self._end.check_sending()

    async def _yield_at_times(self) -> None:
        self._messages += 1
        if self._messages % YIELD_EVERY == 0:
            await asyncio.sleep(0)
