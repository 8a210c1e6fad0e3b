"""Publishes a node's events to subscribers, each with a bounded buffer."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import (
    TYPE_CHECKING,
    Any,
    ClassVar,
    Final,
    Generic,
    TypeVar,
    overload,
)

import trio

from clusterkit.errors import ConfigError
from clusterkit.events import Event, EventsLost, ServiceChanged, ServiceUp, StateUpdated

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType
    from typing import Self

E = TypeVar("E", bound=Event)
E_co = TypeVar("E_co", bound=Event, covariant=True)

OUTSIDE_BLOCK: Final = "events are only received in a block: {} node.events() as events"

_VALUE_FIELDS: Final = {
    StateUpdated: "value",
    ServiceUp: "info",
    ServiceChanged: "info",
}
"""The fields of events that hold a value of the application."""


class Events(Generic[E_co]):
    """A subscription to events, as `ClusterNode.events` returns it.

        async with node.events(LinkUp) as events:
            async for event in events:
                print(event)

    Events are buffered from the start of the `async with` block to its end. If more
    than `Config.event_buffer` events are waiting, the oldest are dropped. The
    subscriber then gets an `EventsLost` with their number, whatever kinds it subscribed
    to. The iteration ends when the node has shut down, also inside
    the node's own `async with` block.
    """

    def __init__(
        self, event_bus: EventBus, kinds: tuple[type[E_co], ...], size: int
    ) -> None:
        self._event_bus = event_bus
        self._kinds = kinds
        self._size = size
        self._waiting: deque[E_co] = deque()
        self._lost = 0
        self._lot = trio.lowlevel.ParkingLot()

    async def __aenter__(self) -> Self:
        self._event_bus.subscribe(self)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._event_bus.unsubscribe(self)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> E_co | EventsLost:
        await trio.lowlevel.checkpoint_if_cancelled()
        while not self._waiting:
            if self._event_bus.closed:
                raise StopAsyncIteration
            if not self._event_bus.has(self):  # it would wait for ever
                raise RuntimeError(OUTSIDE_BLOCK.format("async with"))
            await self._lot.park()
        if self._lost:
            lost, self._lost = self._lost, 0
            return EventsLost(lost)
        return self._waiting.popleft()

    def put(self, event: Event) -> None:
        """Buffer an event, if the subscription includes its kind."""
        if isinstance(event, self._kinds):
            self._add(self._event_bus.copy_of(event))

    def _add(self, event: Any) -> None:
        if len(self._waiting) >= self._size:
            self._waiting.popleft()
            self._lost += 1
        self._waiting.append(event)
        self._lot.unpark()

    def wake(self) -> None:
        """Wake all tasks that wait for an event, so that they see the end."""
        self._lot.unpark_all()


def _check_kinds(kinds: tuple[object, ...]) -> None:
    """Check that a subscription is to classes of events.

    Without this check the next event would raise in `publish`, and stop the node.

    Raises:
        ConfigError: One of `kinds` is something else.
    """
    for kind in kinds:
        if not (isinstance(kind, type) and issubclass(kind, Event)):
            raise ConfigError(f"events are chosen by their class, not by {kind!r:.100}")


class EventBus:
    """All subscriptions of one node.

    Attributes:
        closed: Whether the node has shut down, so that no more events will come.
        copy_value: Returns a copy of a value in an event.
        record: Gets each event, also without a subscriber.
        subscription: The class of the subscriptions.
    """

    subscription: ClassVar[Callable[..., Events[Any]]] = Events

    def __init__(self, size: int) -> None:
        self.closed = False
        self.copy_value: Callable[[Any], Any] = lambda value: value
        self.record: Callable[[Event], None] = lambda _: None
        self._size = size
        self._subscribers: dict[Events[Event], None] = {}

    @overload
    def events(self) -> Events[Event]: ...
    @overload
    def events(self, *kinds: type[E]) -> Events[E]: ...
    def events(self, *kinds: type[Event]) -> Events[Event]:
        """Return a subscription to events of these kinds; none for all events.

        Raises:
            ConfigError: One of `kinds` is not a class of events.
        """
        _check_kinds(kinds)
        return self.subscription(self, kinds or (Event,), self._size)

    def publish(self, event: Event) -> None:
        """Put an event into the buffer of each subscriber."""
        self.record(event)
        for subscriber in list(self._subscribers):
            subscriber.put(event)

    def copy_of(self, event: Event) -> Event:
        """Return an event for one subscriber, which may change the value in it."""
        field = _VALUE_FIELDS.get(type(event))
        if field is None:
            return event
        return replace(event, **{field: self.copy_value(getattr(event, field))})

    def close(self) -> None:
        """End each subscription after the events in its buffer."""
        self.closed = True
        for subscriber in list(self._subscribers):
            subscriber.wake()

    def subscribe(self, subscriber: Events[Event]) -> None:
        """Start to buffer events for a subscription."""
        self._subscribers[subscriber] = None

    def has(self, subscriber: Events[Any]) -> bool:
        """Return whether events are buffered for a subscription."""
        return subscriber in self._subscribers

    def unsubscribe(self, subscriber: Events[Event]) -> None:
        """Stop buffering events for a subscription."""
        self._subscribers.pop(subscriber, None)
