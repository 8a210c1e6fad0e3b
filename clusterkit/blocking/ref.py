"""`BlockingRef`: a reference to an actor, for any thread."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar

from clusterkit.actors.addressing import node_name
from clusterkit.actors.handler_errors import not_a_handler
from clusterkit.actors.handlers import CallHandler, CastHandler
from clusterkit.actors.proxy import Proxies
from clusterkit.actors.stream_handlers import StreamHandler
from clusterkit.blocking.streams import BlockingStream
from clusterkit.bridge.requests import CastNowait
from clusterkit.names import OWNER, Duration, check_actor_name, check_timeout

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.actors.ref import ActorRef
    from clusterkit.actors.server import GenServer
    from clusterkit.blocking.bridge import Bridge

P = ParamSpec("P")
R = TypeVar("R")
S_co = TypeVar("S_co", bound="GenServer", covariant=True)


class BlockingRef(Generic[S_co]):
    """The name of an actor, whose methods block until they are done.

    Attributes:
        name: The actor's name; `kind/key` for an entity.
    """

    def __init__(
        self,
        bridge: Bridge,
        name: str,
        at: str | None,
        timeout: float | None = None,
    ) -> None:
        if at != OWNER:
            check_actor_name(name)
        self._bridge = bridge
        self._at = at
        self._timeout = timeout
        self.name = name

    def __repr__(self) -> str:
        at = "" if self._at in (None, OWNER) else f"@{self._at}"
        return f"<BlockingRef {self.name}{at}>"

    def within(self, timeout: Duration) -> BlockingRef[S_co]:
        """Return the same reference with another timeout; see `ActorRef.within`."""
        return BlockingRef(self._bridge, self.name, self._at, check_timeout(timeout))

    def to_send(self) -> ActorRef[S_co]:
        """Return the reference as it is sent in messages to actors."""
        node, name = self._target(self._bridge)
        return self._bridge.thread.runtime.ref(name, node)

    def _target(self, bridge: Bridge) -> tuple[str, str]:
        return node_name(bridge.node.kernel, self._at), self.name

    def call(
        self, handler: CallHandler[S_co, P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> R:
        """Call a handler and wait for its answer; see `ActorRef.call`.

        Arguments and result are copied, also if the actor is on this node.
        """
        if not isinstance(handler, CallHandler):
            raise not_a_handler(handler, "call")
        answer: R = self._call(handler.event, args, kwargs)
        return answer

    def _call(self, event: str, args: Any, kwargs: Any) -> Any:
        bridge, left = self._bridge.within(self._timeout)
        return bridge.call(self._target(bridge), event, args, kwargs, left)

    def cast(
        self, handler: CastHandler[S_co, P], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Send a message without waiting for the handler; see `ActorRef.cast`."""
        if not isinstance(handler, CastHandler):
            raise not_a_handler(handler, "cast")
        self._cast(handler.event, args, kwargs)

    def _cast(self, event: str, args: Any, kwargs: Any) -> None:
        bridge, _ = self._bridge.within(None, "busy_wait")
        bridge.cast(self._target(bridge), event, args, kwargs)

    def cast_nowait(
        self, handler: CastHandler[S_co, P], /, *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Send like `cast`, but raise if there is no room; see `ActorRef.cast_nowait`."""
        if not isinstance(handler, CastHandler):
            raise not_a_handler(handler, "cast")
        bridge, _ = self._bridge.within(None, "busy_wait")
        bridge.cast(self._target(bridge), handler.event, args, kwargs, CastNowait)

    def stream(
        self, handler: StreamHandler[S_co, P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> BlockingStream[R]:
        """Open a stream to a handler; see `ActorRef.stream`.

        with files.stream(Files.read, "/var/log/syslog") as log:
            for piece in log:
                ...
        """
        if not isinstance(handler, StreamHandler):
            raise not_a_handler(handler, "stream")
        bridge, _ = self._bridge.within(self._timeout, "stream_timeout")
        event = handler.event
        copies = bridge.thread.copier.arguments(event, args, kwargs)
        stream = bridge.thread.runtime.stream
        return BlockingStream(
            bridge,
            partial(stream, *self._target(bridge), event, *copies, self._timeout),
        )


def _calling(event: str, _: str) -> Callable[..., Any]:
    return lambda self, /, *args, **kwargs: self._ref._call(event, args, kwargs)  # noqa: SLF001


def _casting(event: str, _: str) -> Callable[..., Any]:
    return lambda self, /, *args, **kwargs: self._ref._cast(event, args, kwargs)  # noqa: SLF001


proxy_for = Proxies(_calling, _casting).make
