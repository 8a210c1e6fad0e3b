"""`HandlerStream`: the `Stream` that a handler on asyncio gets.

A stream's `end` holds this side's state. A message travels as one or more *chunks*. The
sender needs *credit*, which the receiver grants as it reads. The transport is *crowded*
while too much is unsent.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import trio

from clusterkit.actors.stream import COLLECT_LIMIT, Stream
from clusterkit.runtime.streams.end import YIELD_EVERY

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from clusterkit.aio.same_thread.loop_binding import LoopBinding


class HandlerStream(Stream):
    """Wraps the `Stream` of a handler, so that an asyncio task can use it.

    Only the waiting happens on trio. The asyncio task itself sends and takes each
    chunk, so a cancellation loses no chunk.
    """

    __slots__ = ("_binding", "_messages", "_send_lock")

    def __init__(self, stream: Stream, binding: LoopBinding) -> None:
        super().__init__(stream._end)  # noqa: SLF001
        self._binding = binding
        self._send_lock = asyncio.Lock()
        self._messages = 0

    async def send(self, message: Any) -> None:
        """Send bytes or a message; see `Stream.send`."""
        end = self._end
        end.thread.require()
        async with self._send_lock:
            await self._yield_at_times()
            await self._check_sending()
            for chunk in end.transport.split(message):
                while end.outflow.credit <= 0 or end.transport.crowded:
                    await self._wait(end.wait_to_send)
                    await self._check_sending()
                end.send_chunk(chunk)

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
            return await self._binding.run_on_trio(function, *args)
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
        """Deliver a pending cancellation before an error of the stream, as trio does.

        Whatever closes a stream often cancels its handler too. That cancellation
        reaches the asyncio task only after trio's scheduler has run.
        """
        await self._binding.run_on_trio(trio.lowlevel.checkpoint)

    async def _yield_at_times(self) -> None:
        self._messages += 1
        if self._messages % YIELD_EVERY == 0:
            await asyncio.sleep(0)
