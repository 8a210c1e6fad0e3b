"""The runtime of a client: it has no actors, and sends to those of the nodes.

An actor whose node is not named is the one on the connected node, whichever that is at
the time of the call.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.ref import ActorRef, take_ref
from clusterkit.frameworks import django_connections
from clusterkit.names import OWNER
from clusterkit.runtime.runtime import Runtime

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from clusterkit.actors.middleware import Middleware
    from clusterkit.client.contact import Contact
    from clusterkit.config import Config
    from clusterkit.events import Event
    from clusterkit.net.kernel import Kernel
    from clusterkit.runtime.send.envelope import Envelope, Wait

CONNECTED: Final = ""
"""Stands for the connected node in a reference."""


class ClientRuntime(Runtime):
    """Sends the messages of a client, and is their `Resolver`.

    Args:
        first_call_id: A random number.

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
        super().__init__(
            name,
            config,
            first_call_id,
            notify,
            glue=django_connections,
            middleware=middleware,
        )
        self.resolver = self
        self.router.why_no_view = self._why_no_view

    def attach(self, kernel: Kernel) -> None:
        """Send with `kernel` from now on; see `Runtime.attach`."""
        super().attach(kernel)
        kernel.home = CONNECTED

    def known_node(self, node: str, actor: str) -> str | None:
        """Return the connected node or the owner of an entity, if that is meant."""
        connected = self.contact.node
        if node == CONNECTED or connected is None:  # then `resolve` looks for one
            return connected
        return self.router.known_node(node, actor)

    def resolve(self, envelope: Envelope) -> Wait | None:
        """Write the node into an envelope, or return what that has to wait for."""
        if envelope.durable is not None and envelope.redirects:
            self.contact.note_failed_try()
            pause = self.router.resolve(envelope)  # also if it has found no contact
            return pause or self._need_contact(envelope)
        if envelope.node == OWNER:
            self.router.begin_if_durable(envelope)
        return (
            self._need_contact(envelope)
            or self.router.resolve(envelope)
            or self._need_contact(envelope)  # for the address of the owner
        )

    def _need_contact(self, envelope: Envelope) -> Wait | None:
        """Wait for a connected node if it is the target, or if the route is unknown."""
        contact = self.contact
        if contact.node is None and envelope.may_wait:
            contact.hurry()
            if envelope.node == CONNECTED or not self._knows(envelope.node):
                return partial(contact.connected, envelope.deadline - self.now())
        if envelope.node == CONNECTED:
            envelope.node = self._connected_now()
        return None

    def _why_no_view(self, _kind: str) -> str | None:
        return str(self.contact.error()) if self.contact.node is None else None

    def _knows(self, node: str) -> bool:
        """Return whether a message can be routed without a new list of members."""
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


def decode_ref(runtime: ClientRuntime, parts: Any) -> ActorRef[Any]:
    """Return the reference for its encoded form in a received message."""
    name, node = parts
    return ActorRef(runtime, name, node)
