"""`ClusterClient`, the object that `create_client` yields."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar, overload

from clusterkit.events import Event
from clusterkit.names import key_text
from clusterkit.node.messaging import Messaging

if TYPE_CHECKING:
    from uuid import UUID

    from clusterkit.client.channels import ClientChannels
    from clusterkit.client.contact import Contact
    from clusterkit.client.events import ClientEventBus
    from clusterkit.client.runtime import ClientRuntime
    from clusterkit.client.view import ClusterView
    from clusterkit.cluster.cookies.keyring import Keyring
    from clusterkit.cluster.event_bus import Events
    from clusterkit.core import HashRing
    from clusterkit.names import NodeInfo
    from clusterkit.net.kernel import Kernel

E = TypeVar("E", bound=Event)


class ClusterClient(Messaging):
    """A program that uses a cluster without being a member; see `create_client`.

    Its methods are those of `ClusterNode`, with one difference: where a node means
    itself, because no other node is named, a client means the node that it is connected
    to at that moment.

        counter = client.ref(Counter, "counter", at=client.owner("user:42").id)
        total = await counter.call(Counter.add, 5)

    While none of the given nodes is connected, any other member tells the client about
    members and hosts. Calls to entities and to named nodes then go on, and the client finds
    a given node at its new address. Events, channels and calls to the connected node wait
    for a given node. The client also replaces a connected node that has left the ring, or is
    cut off in a partition. It prefers a side that reaches the store, and then the larger
    one. If no given node is on that side, only entities and their feeds go there.

    After a change of the connected node, the client joins its channels again. Messages in
    between are lost, except kept ones with `kept=True`. Receivers see the connected node as
    the sender of the client's messages. A client can join 100 patterns, and the clients of
    one node 500 together. For each pattern, 1,000 messages may wait on the node and 1,000
    at the client; more are dropped. So join `chat.*` once, and not a channel for each user.

    Guarantees:
        Those of `ActorRef`, except that nothing is sent again after a connection has
        broken. Calls that were sent fail with `NodeDown` at once, with the outcome
        `unknown`. Casts that were sent and not acknowledged are reported as
        `Undelivered`. What was not sent yet waits for the next connection; such a call
        fails after `down_after`, with the outcome `not sent`. So does a call that reaches
        a node after its goodbye. An unsent call to an entity goes to the key's next host,
        until its timeout.

    Attributes:
        name: The client's name, and eight random digits that tell apart the processes
            with that name. The nodes' logs have it.
        kernel: Links to the nodes.
        channels: Publish and subscribe.
        cookies: The cookies of this client; they can be replaced while it runs.
    """

    def __init__(
        self,
        kernel: Kernel,
        runtime: ClientRuntime,
        contact: Contact,
        view: ClusterView,
        event_bus: ClientEventBus,
        channels: ClientChannels,
        cookies: Keyring,
    ) -> None:
        super().__init__(kernel.me.name, kernel, runtime)
        self.channels = channels
        self.cookies = cookies
        self._contact = contact
        self._view = view
        self._event_bus = event_bus

    def __repr__(self) -> str:
        return f"<ClusterClient {self.name} of {self.connected_to}>"

    @property
    def connected_to(self) -> str | None:
        """The name of the connected node; None while there is none."""
        return self._contact.node

    @property
    def ring(self) -> HashRing:
        """The members of the ring, as the connected node or its stand-in knows them.

        Without a connected node they are those that were known last.
        """
        return self._view.ring

    def owner(
        self, key: str | bytes | int | UUID, *, kind: str | None = None
    ) -> NodeInfo:
        """Return the first living owner of a key; see `ClusterNode.owner`.

        Raises:
            RingError: No member is known to be alive, perhaps because no node has been
                connected yet.
        """
        if kind is not None:
            return self._runtime.router.host_of(kind, key_text(key))
        return self.owners(key, 1)[0]

    def owners(
        self, key: str | bytes | int | UUID, n: int | None = None
    ) -> tuple[NodeInfo, ...]:
        """Return the living owners of a key; see `ClusterNode.owners`.

        Raises:
            RingError: As for `owner`.
            ValueError: `n` is not an integer of at least 1.
        """
        return self._view.owners(key_text(key), n)

    @overload
    def events(self) -> Events[Event]: ...
    @overload
    def events(self, *kinds: type[E]) -> Events[E]: ...
    def events(self, *kinds: type[Event]) -> Events[Event]:
        """Subscribe to events; see `ClusterNode.events`.

        A client has the events about members, `RingChanged`, those about published
        state, services and masters that tell of other nodes, and those about its own
        links and messages. After the connected node has changed, there is an
        `EventsLost(0)` if events of the other nodes may be missing. Changes of members
        are never missing, but only the latest state counts.

        Raises:
            ConfigError: One of `kinds` is not a class of events.
        """
        return self._event_bus.events(*kinds)
