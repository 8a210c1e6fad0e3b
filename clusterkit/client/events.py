"""The events of a client: its own links, the members, and what its node forwards."""

from __future__ import annotations

from dataclasses import fields
from math import inf
from typing import TYPE_CHECKING, Any, ClassVar, Final, TypeVar

import trio

from clusterkit.cluster.event_bus import EventBus, Events
from clusterkit.cluster.reserved_names import CLIENTS
from clusterkit.errors import BadMessage
from clusterkit.events import Event, EventsLost
from clusterkit.node.client_server import FORWARDED
from clusterkit.stalls import AwakeTimeout

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType
    from typing import Self

    from clusterkit.client.runtime import ClientRuntime

E_co = TypeVar("E_co", bound=Event, covariant=True)

_BY_NAME: Final = {kind.__name__: kind for kind in (*FORWARDED, EventsLost)}


class ClientEvents(Events[E_co]):
    """A subscription to events, as `ClusterClient.events` returns it.

    It is used like that of a node. An `EventsLost(0)` says that another connection has
    begun: events may be missing, and nobody knows how many.

    Args:
        size: Events that may wait.
    """

    def __init__(
        self, event_bus: ClientEventBus, kinds: tuple[type[E_co], ...], size: int
    ) -> None:
        super().__init__(event_bus, kinds, size)
        runtime = event_bus.runtime
        self._runtime = runtime
        self._scope = trio.CancelScope()
        self._began = trio.Event()
        self._forwarded = [
            kind.__name__ for kind in FORWARDED if issubclass(kind, kinds)
        ]

    async def __aenter__(self) -> Self:
        """Begin; wait for up to `down_after` until a node forwards events."""
        await super().__aenter__()
        if self._forwarded:
            self._runtime.spawn(self._receive)
            try:
                with AwakeTimeout(self._runtime.config.down_after):
                    await self._began.wait()
            except BaseException:
                await self.__aexit__(None, None, None)
                raise
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._scope.cancel()
        await super().__aexit__(kind, error, trace)

    async def _receive(self) -> None:
        with self._scope:
            await self._runtime.contact.keep(self._receive_from)

    async def _receive_from(self, node: str) -> None:
        args = (self._forwarded,)
        ask = self._runtime.stream(node, CLIENTS, "events", args, {}, inf)
        async with ask as messages:
            while True:
                try:
                    message = await anext(messages)
                except StopAsyncIteration:
                    return
                except BadMessage:  # it has an instance of a class unknown here
                    self._add(EventsLost(1))
                else:
                    self._take(message)

    def _take(self, message: Any) -> None:
        match message:
            case [str(name), [*values], *_] if name in _BY_NAME:
                self._add(_decode_event(_BY_NAME[name], values))
            case [] if self._began.is_set():
                self._add(EventsLost(0))
            case []:
                self._began.set()


def _decode_event(kind: type[Event], values: list[Any]) -> Event:
    """Return an event; a later release may have sent more fields than it has here."""
    try:
        return kind(*values[: len(fields(kind))])
    except TypeError:
        return EventsLost(1)


class ClientEventBus(EventBus):
    """All subscriptions of one client.

    Attributes:
        runtime: The client's; it gets the events that nodes forward.
    """

    runtime: ClientRuntime
    subscription: ClassVar[Callable[..., Events[Any]]] = ClientEvents
