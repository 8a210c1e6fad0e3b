"""What a client knows of the cluster: the members, their states and the ring."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import trio

from clusterkit.core import HashRing
from clusterkit.core.key_placement import Host, Placement
from clusterkit.errors import ProtocolError, RingError
from clusterkit.events import (
    HostsChanged,
    MemberBack,
    MemberDown,
    MemberLeft,
    MemberSuspect,
    MemberUp,
    RingChanged,
)
from clusterkit.frozen import frozen
from clusterkit.names import NodeInfo
from clusterkit.runtime.send.durable_calls import DurableKinds

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.events import Event
    from clusterkit.names import Address
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link
    from clusterkit.runtime.send.durable_calls import DurableCalls
    from clusterkit.runtime.send.entity_router import Router

ABSENT: Final = frozenset({"dead", "left"})

_CHANGES: Final[dict[str, Callable[[str], Event]]] = {
    "alive": MemberBack,
    "suspect": MemberSuspect,
    "dead": MemberDown,
    "left": MemberLeft,
}


@frozen
class MemberSnapshot:
    """The members of a ring, as one node sees them.

    Attributes:
        name: The name of the ring; "" if the node is in none.
        ring: The members and their weights.
        states: The state of each member, by name.
        hosts: The members that take entities.
        durable: The hosts with durable kinds.
        is_removed: Whether the node was removed from its ring, and has met nobody since.
    """

    name: str
    ring: HashRing
    states: dict[str, str]
    hosts: tuple[Host, ...]
    durable: dict[str, DurableKinds]
    is_removed: bool

    @property
    def is_alone(self) -> bool:
        """Whether the node is in no ring, or the only member of its ring."""
        return not self.name or self.ring.number_nodes() <= 1

    @property
    def present(self) -> set[str]:
        """The members that are alive or suspect."""
        return {name for name, state in self.states.items() if state not in ABSENT}

    @property
    def dead(self) -> set[str]:
        """The members that have crashed or are cut off from the node."""
        return {name for name, state in self.states.items() if state == "dead"}

    @property
    def has_majority(self) -> bool:
        """Whether the node is not alone, and more members are present than dead."""
        return not self.is_alone and len(self.present) > len(self.dead)


def read_members(table: Any) -> MemberSnapshot:
    """Return what a message of the stream `members` says; see `ClientServer`.

    Raises:
        ProtocolError: It is not valid.
    """
    try:
        name, rfactor, pfactor, rows = table[:4]
        nodes = {_node(*row[:3]): row[3] for row in rows}
        states = {str(row[0]): str(row[4]) for row in rows}
        kinds = dict(table[4])
        hosts = tuple(
            Host(node, weight, 0, tuple(map(str, kinds[node.id])))
            for node, weight in nodes.items()
            if node.id in kinds
        )
        durable = _durable_hosts(table[5])
        ring = HashRing.of(nodes, rfactor, pfactor)
        is_removed = table[6] is True
        return MemberSnapshot(str(name), ring, states, hosts, durable, is_removed)
    except (ValueError, TypeError, LookupError) as error:
        raise ProtocolError(f"the list of members is not valid: {error}") from error


def _durable_hosts(table: Any) -> dict[str, DurableKinds]:
    return {
        str(node): DurableKinds(frozenset(map(str, row[0])), str(row[1]))
        for node, row in dict(table).items()
    }


class ClusterView:
    """The cluster according to the latest list of members that the client has received.

    Args:
        kernel: Learns the addresses of the members.
        given: The nodes that the program gave, whose addresses take precedence over
            the advertised ones.
        router: Learns the hosts of entities.

    Attributes:
        ring: The members and their weights.
        absent: The members that are dead or have left.
        name: The name of the ring; "" if none is known.
    """

    def __init__(
        self,
        kernel: Kernel,
        given: Iterable[NodeInfo],
        notify: Callable[[Event], None],
        router: Router,
        durable: DurableCalls,
    ) -> None:
        self._durable = durable
        self._router = router
        self.ring = HashRing()
        self.absent: set[str] = set()
        self.name = ""
        self._kernel = kernel
        self._given = {node.id for node in given}
        self._advertised: dict[str, Address] = {}  # of the given nodes, as seen last
        self._former: dict[Link, None] = {}  # to nodes that are no members any more
        self._notify = notify
        self._states: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"<ClusterView {self.name} {self._states}>"

    def owners(self, key: str | bytes, n: int | None) -> tuple[NodeInfo, ...]:
        """Return the living owners of a key; see `ClusterNode.owners`."""
        owners = self.ring.range_next(key, n, without=self.absent)
        if not owners or not self.name:
            raise RingError(
                "no member of the ring is known to be alive; is a node connected?"
            )
        return owners

    def update(self, seen: MemberSnapshot) -> None:
        """Apply the members that a node has sent, and publish what has changed."""
        ring, states = seen.ring, seen.states
        old = self.ring
        if ring != old:  # else keep the old one, whose positions are sorted
            self.ring = ring
        before, self._states = self._states, states
        self.name = seen.name
        absent = {name for name, state in states.items() if state in ABSENT}
        self.absent &= absent  # in place, since the runtime has the same set
        self.absent |= absent
        self._tell_kernel(old)
        self._durable.learn(seen.durable)
        if self._router.place(Placement(seen.hosts)) and before:
            self._notify(HostsChanged(tuple(host.node.id for host in seen.hosts)))
        if not before:
            return  # the first list is no change
        if ring != old:
            self._notify(RingChanged(old, ring, "merge"))
        self._publish_changes(before)

    def _tell_kernel(self, old: HashRing) -> None:
        kernel = self._kernel
        for node in self.ring.nodes():
            if node.id in self._given:
                self._hint(node)
            else:
                kernel.set_address(node)
        for name in tuple(kernel.peers):
            if name in self.absent:
                kernel.declare_dead(name)
            elif name in self._states or name in old:
                kernel.declare_alive(name)
        for node in old.nodes():
            if node.id not in self._states and node.id not in self._given:
                self._forget(node.id)
        for link in self._former:
            self._check_former(link)

    def _hint(self, node: NodeInfo) -> None:
        """Note where a given node is; after a move, dial it there first."""
        kernel, before = self._kernel, self._advertised.get(node.id, node.address)
        self._advertised[node.id] = node.address
        if before != node.address:
            kernel.addresses.drop_hint(node.id, before)
            kernel.link_to(node.id).address = node.address
        kernel.hint(node)

    def _forget(self, name: str) -> None:
        """Forget a node that is no member any more, and watch its link."""
        self._kernel.forget_address(name)
        link = self._kernel.peers.get(name)
        if link is not None and link not in self._former:
            self._former[link] = None
            self._kernel.spawn(self._watch_former, link)

    async def _watch_former(self, link: Link) -> None:
        """Give the node's next run `drain_timeout` to take the casts, as a member does."""
        while self._is_former(link):
            was_away, reconnects = link.connection is None, link.reconnects
            await trio.sleep(self._kernel.config.drain_timeout)
            has_waited = was_away and link.reconnects == reconnects
            self._check_former(link, has_waited=has_waited)
        del self._former[link]

    def _is_former(self, link: Link) -> bool:
        return not link.gone and link.name not in self._states

    def _check_former(self, link: Link, *, has_waited: bool = False) -> None:
        """Drop a former member's link, unless it is connected or its casts may still wait."""
        if self._is_former(link) and link.connection is None:
            if has_waited or not link.messages_to_deliver():
                self._kernel.forget_address(link.name)
                self._kernel.drop(link, "not a member")
            else:
                self._kernel.declare_dead(link.name)  # calls fail now, and casts wait

    def _publish_changes(self, before: dict[str, str]) -> None:
        for name, state in self._states.items():
            if name not in before:
                self._notify(MemberUp(name))
            elif state != before[name] and not (
                {state, before[name]} <= ABSENT or state not in _CHANGES
            ):
                self._notify(_CHANGES[state](name))
        for name, state in before.items():
            if name not in self._states and state != "left":
                self._notify(MemberLeft(name))


def _node(id: str, host: str, port: int) -> NodeInfo:
    return NodeInfo.from_json({"id": id, "host": host, "port": port})
