"""`AioEvents`: a subscription to a node's events, for asyncio tasks."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from clusterkit.bridge.events import EventQueue, cancel
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.bridge.thread import STOPPED_LOOP
from clusterkit.cluster.event_bus import OUTSIDE_BLOCK
from clusterkit.errors import ConfigError
from clusterkit.events import Event

if TYPE_CHECKING:
    from typing import Self

    from clusterkit.aio.bridge import Bridge
    from clusterkit.events import EventsLost

E_co = TypeVar("E_co", bound=Event, covariant=True)


class AioEvents(Generic[E_co]):
    """A subscription to events; see `ClusterNode.events`.

    The events wait in the asyncio task's own thread, so a cancelled task loses none.

    Args:
        bridge: The bridge to the node's thread.
        kinds: The classes of the events to receive.
    """

    def __init__(self, bridge: Bridge, kinds: tuple[type[E_co], ...]) -> None:
        self._bridge = bridge
        self._kinds = kinds
        self._changed = asyncio.Event()

    def __repr__(self) -> str:
        return f"<AioEvents {[kind.__name__ for kind in self._kinds]}>"

    async def __aenter__(self) -> Self:
        bridge, callbacks = self._bridge, self._bridge.callbacks()
        self._loop = callbacks.loop
        size = bridge.thread.runtime.config.event_buffer
        self._buffer = EventQueue(size, partial(callbacks.put, self._changed.set))
        fill = partial(bridge.thread.spawn, self._buffer.fill, bridge.node, self._kinds)
        # `undo` ends the subscription if this task is cancelled while it begins.
        self._scope = await bridge.execute(RunAsync(fill), undo=cancel)
        return self

    async def __aexit__(self, *_: object) -> None:
        self._bridge.submit(RunSync(self._scope.cancel))

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E_co | EventsLost:
        if not hasattr(self, "_buffer"):
            raise RuntimeError(OUTSIDE_BLOCK.format("async with"))
        while True:
            self._changed.clear()  # before reading, so that a later event sets it again
            is_closed = self._buffer.is_closed
            event = self._buffer.take()
            if event is not None:
                return cast("Any", event)  # type: ignore[no-any-return]
            if is_closed:
                raise StopAsyncIteration
            if (
                self._loop is not asyncio.get_running_loop()
                and not self._loop.is_running()
            ):
                raise ConfigError(STOPPED_LOOP)  # only that loop would end the wait
            self._bridge.check_loop()
            await self._changed.wait()
