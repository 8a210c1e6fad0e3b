"""`AioStream`: a stream to an actor, for asyncio tasks.

A `StreamHandle` operates the stream in the node's thread, and the `Bridge` passes
requests to it. If a task is cancelled after its request has succeeded, the request's
`undo` takes the result back: it closes the stream, or saves the message for the next
read.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from clusterkit.actors.stream import COLLECT_LIMIT
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.bridge.streams import StreamHandle
from clusterkit.errors import NodeDown

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Self

    from clusterkit.actors.stream import OpenStream
    from clusterkit.aio.bridge import Bridge

R = TypeVar("R")


class AioStream(Generic[R]):
    """The end of a stream that an asyncio task has opened; see `OpenStream`.

    Args:
        bridge: The bridge to the node's thread.
        make: Creates the stream, in the node's thread.
    """

    def __init__(self, bridge: Bridge, make: Callable[[], OpenStream[R]]) -> None:
        self._bridge = bridge
        self._handle = StreamHandle(make, bridge.copier, "async with")
        self._reading = asyncio.Lock()  # a read must not overtake the `undo` of another

    def __repr__(self) -> str:
        return f"<AioStream {self._handle!r}>"

    async def __aenter__(self) -> Self:
        await self._bridge.execute(RunAsync(self._handle.open), undo=self._handle.leave)
        return self

    async def __aexit__(self, _: object, error: object, __: object) -> None:
        with suppress(NodeDown):  # the stream has ended with its node
            await self._bridge.run_shielded(partial(self._handle.leave, error))

    async def send(self, message: Any) -> None:
        """Send bytes or a message; see `Stream.send`."""
        bridge = self._bridge
        goes_on = bridge.goes_on()
        request = self._handle.sending(message, bridge.credit if goes_on else None)
        if request is not None:
            if not goes_on:  # a task that is cancelled as it yields must send nothing
                request.now = None
            await bridge.attempt(request, goes_on=goes_on)

    def end(self) -> None:
        """Send no more; receiving is still possible."""
        self._bridge.submit(RunSync(self._handle.ending()))

    def fail(self, error: Exception) -> None:
        """Send no more because of an error; see `Stream.fail`."""
        self._bridge.submit(RunSync(self._handle.failing(error)))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Any:
        """Return the next piece or message; see `Stream`. A cancellation loses none."""
        bridge, handle = self._bridge, self._handle
        async with self._reading:
            goes_on = bridge.goes_on()
            message = handle.ready_message(bridge.soon) if goes_on else NotImplemented
            if message is not NotImplemented:
                return message
            request = handle.receiving()
            return await bridge.attempt(request, handle.keep, goes_on=goes_on)

    async def collect(self, limit: int = COLLECT_LIMIT) -> Any:
        """Receive everything; see `Stream.collect`."""
        async with self._reading:
            return await self._bridge.run(self._handle.collect, limit)

    async def result(self) -> R:
        """Wait for the handler's value; see `OpenStream.result`."""
        value: R = await self._bridge.run(self._handle.result)
        return value

    async def finish(self) -> R:
        """Send no more, and wait for the handler's value."""
        self.end()
        return await self.result()
