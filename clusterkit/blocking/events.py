"""`BlockingEvents`: a subscription to a node's events, for any thread."""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from clusterkit.bridge.events import EventQueue, cancel
from clusterkit.bridge.requests import RunAsync, RunSync
from clusterkit.cluster.event_bus import OUTSIDE_BLOCK
from clusterkit.events import Event

if TYPE_CHECKING:
    from typing import Self

    from clusterkit.blocking.bridge import Bridge
    from clusterkit.events import EventsLost

E_co = TypeVar("E_co", bound=Event, covariant=True)


class BlockingEvents(Generic[E_co]):
    """A subscription to events; see `ClusterNode.events`. One thread may iterate it.

        with node.events(LinkUp) as events:
            for event in events:
                print(event)

    Args:
        bridge: The bridge to the node's thread.
        kinds: The classes of events.
    """

    def __init__(self, bridge: Bridge, kinds: tuple[type[E_co], ...]) -> None:
        self._bridge = bridge
        self._kinds = kinds
        self._changed = threading.Event()

    def __repr__(self) -> str:
        return f"<BlockingEvents {[kind.__name__ for kind in self._kinds]}>"

    def __enter__(self) -> Self:
        thread = self._thread = self._bridge.thread
        self._buffer = EventQueue(thread.runtime.config.event_buffer, self._changed.set)
        fill = partial(thread.spawn, self._buffer.fill, thread.node, self._kinds)
        self._scope = self._bridge.execute(RunAsync(fill), undo=cancel)
        return self

    def __exit__(self, *_: object) -> None:
        if not self._thread.is_forked:
            self._bridge.submit(RunSync(self._scope.cancel))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E_co | EventsLost:
        if not hasattr(self, "_buffer"):
            raise RuntimeError(OUTSIDE_BLOCK.format("with"))
        if self._thread.is_forked:  # nothing fills the buffer in a forked process
            self._changed = threading.Event()
            self.__enter__()
        while True:
            self._changed.clear()  # before reading, so that a later event sets it again
            is_closed = self._buffer.is_closed
            event = self._buffer.take()
            if event is not None:
                return cast("Any", event)  # type: ignore[no-any-return]
            if is_closed:
                raise StopIteration
            self._changed.wait()
