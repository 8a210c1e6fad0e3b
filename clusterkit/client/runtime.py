"""The runtime of a client: it has no actors, and sends to those of the nodes.

An actor whose node is not named is the one on the connected node, whichever that is at
the time of the call.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.actors.ref import ActorRef, take_ref
from clusterkit.actors.stream import OpenStream
from clusterkit.names import OWNER, check_timeout
from clusterkit.runtime.runtime import Runtime
from clusterkit.runtime.send.streams import ClientEnd

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from clusterkit.actors.middleware import Middleware
    from clusterkit.client.contact import Contact
    from clusterkit.config import Config
    from clusterkit.events import Event
    from clusterkit.net.kernel import Kernel
    from clusterkit.runtime.send.pending_calls import MakePending, Pending

CONNECTED: Final = ""
"""Stands for the connected node in a reference."""


class ClientRuntime(Runtime):
    """Sends the messages of a client.

    Args:
        name: The client's name.
        config: Limits and timeouts.
        first_call_id: A random number.
        notify: Publishes an event.
        middleware: Runs around the messages.

    Attributes:
        contact: Knows the connected node.
    """

    contact: Contact

    def __init__(
        self,
        name: str,
        config: Config,
        first_call_id: int,
        notify: Callable[[Event], None],
        middleware: Sequence[Middleware] = (),
    ) -> None:
        super().__init__(name, config, first_call_id, notify, middleware=middleware)
        self.call = self._call
        self.cast = self._cast
        self.cast_nowait = self._cast_nowait
        self.open_call = self._open_call
        self.cast_if_room = self._cast_if_room

    def attach(self, kernel: Kernel) -> None:
        """Send with `kernel` from now on; see `Runtime.attach`."""
        super().attach(kernel)
        kernel.home = CONNECTED

    def stream(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> OpenStream[Any]:
        """Return a stream that `async with` opens; see `ActorRef.stream`."""
        end = _ClientEnd(self, (node, actor), event, args, kwargs, timeout)
        return OpenStream(end)

    async def find(self, node: str, timeout: float) -> str:
        """Return the name of the node that a message goes to.

        Wait for a connected node if it is meant, or if only it can know the address.

        Args:
            node: The node's name, or `CONNECTED`.
            timeout: Seconds to wait at most.

        Raises:
            NodeDown: No node is connected.
        """
        contact = self.contact
        if node == CONNECTED:
            return contact.node or await contact.connected(timeout)
        if contact.node is None:
            contact.hurry()
            if not self._knows(node):
                await contact.connected(timeout)
        return node

    def _knows(self, node: str) -> bool:
        """Return whether a message can go on its way without news of the members."""
        if node == OWNER:
            return bool(self.router.placement.hosts)
        if node in self.absent:
            return self.kernel.is_connected(node)
        return self.kernel.address_of(node) is not None

    def take_ref(self, value: object) -> list[Any] | None:
        """Return what a reference is encoded as, with the name of a real node."""
        found = take_ref(value)
        if found is not None and found[1] == CONNECTED:
            found[1] = self._connected_now()
        return found

    def _connected_now(self) -> str:
        if self.contact.node is None:
            raise self.contact.error()
        return self.contact.node

    async def _call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float | None,
    ) -> Any:
        if self.contact.node is None:
            if timeout is None:
                timeout = self.config.call_timeout
            check_timeout(timeout)
            ends = trio.current_time() + timeout
            node = await self.find(node, timeout)
            timeout = max(0.0, ends - trio.current_time())
        to = node or self._connected_now()
        return await self.outbound.call(to, actor, event, args, kwargs, timeout)

    async def _cast(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        if self.contact.node is None:
            node = await self.find(node, self.config.busy_wait)
        to = node or self._connected_now()
        await self.outbound.cast(to, actor, event, args, kwargs)

    def _cast_nowait(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> None:
        to = node or self._connected_now()
        self.outbound.cast_nowait(to, actor, event, args, kwargs)

    def _open_call(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        timeout: float,
        make: MakePending,
    ) -> Pending | None:
        if self.contact.node is None:  # only `call` can wait for one
            return None
        to = node or self.contact.node
        return self.outbound.open_call(to, actor, event, args, kwargs, timeout, make)

    def _cast_if_room(
        self,
        node: str,
        actor: str,
        event: str,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
    ) -> bool:
        if self.contact.node is None:  # only `cast` can wait for one
            return False
        to = node or self.contact.node
        return self.outbound.cast_if_room(to, actor, event, args, kwargs)


class _ClientEnd(ClientEnd):
    """The end of a stream that a client opens."""

    __slots__ = ()

    async def open(self) -> None:
        """Open the stream, at the connected node if no other is named."""
        runtime, (node, actor) = self._runtime, self._target
        if isinstance(runtime, ClientRuntime):
            node = await runtime.find(node, self.idle_timeout)
        self._target = node, actor
        await super().open()


def made_ref(runtime: ClientRuntime, parts: Any) -> ActorRef[Any]:
    """Return the reference that stands in a received message."""
    name, node = parts
    return ActorRef(runtime, name, node)
