"""`AioSubscription`: the updates of a feed, for an asyncio task.

The subscription's *cursor* is its position in the feed. The `Bridge` passes requests to
the node's thread.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, TypeVar

from clusterkit.actors.subscription import YIELD_EVERY, Subscription
from clusterkit.aio.callback_queue import RequestWaiter
from clusterkit.bridge.requests import RunAsync

if TYPE_CHECKING:
    from typing import Self

    from clusterkit.actors.subscription import SubscribeOptions, Update
    from clusterkit.aio.bridge import Bridge

E_co = TypeVar("E_co", covariant=True)


class AioSubscription(Subscription[E_co]):
    """A subscription that an asyncio task has made.

    It reads the buffered updates in the task's own thread. It needs the node's thread
    only to catch up after it has missed updates.
    """

    __slots__ = ("_bridge",)

    def __init__(self, bridge: Bridge, options: SubscribeOptions) -> None:
        super().__init__(bridge.thread.runtime.cursor(options, bridge.soon))
        self._bridge = bridge

    async def __aenter__(self) -> Self:
        cursor = self._cursor
        await self._bridge.execute(RunAsync(cursor.open), undo=cursor.undo_open)
        return self

    async def __anext__(self) -> Update[E_co]:
        """Wait for the next update."""
        cursor = self._cursor
        if not cursor.number % YIELD_EVERY:
            await asyncio.sleep(0)
        while (update := cursor.take()) is None:
            if cursor.has_ended:
                raise StopAsyncIteration
            self._bridge.check_loop()
            waiter = RequestWaiter(self._bridge.callbacks())
            # This registers the wake-up, unless an update has arrived meanwhile.
            if cursor.may_sleep(waiter.notify):
                try:
                    await waiter.future
                finally:
                    cursor.stop_sleeping()
        return update
