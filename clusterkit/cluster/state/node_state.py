"""NodeState: the keys that each node publishes, copied to all members.

It is scuttlebutt reconciliation (R. van Renesse et al., LADIS 2008) over the links:
each node owns a map that only it writes, and every member has a copy of each map. A
write reaches all members within a few tenths of a second. An update that was lost
arrives with one of the next anti-entropy rounds.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from clusterkit.actors.decorators import call
from clusterkit.cluster.gossip.member_actor import MemberActor
from clusterkit.cluster.state.keys import StateKeys
from clusterkit.cluster.state.reconciliation import MAX_NODES, Answers, plain
from clusterkit.core.state_validation import read_parts

if TYPE_CHECKING:
    from clusterkit.cluster.gossip.neighbourhood import Neighbourhood
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.config import Policy
    from clusterkit.runtime.runtime import Runtime


class NodeState(StateKeys, MemberActor):
    """The keys of all members of the ring; `node.state`.

    Methods without a `peer` argument act on this node's own keys. A value may be
    anything that can be encoded; reading returns a copy.

    Guarantees:
        A node's keys are written only by that node. Others see its writes in order; if it
        writes a key several times, they may see only the last value. When a node has
        restarted, all members drop the keys that it wrote before. They also drop the keys of
        a node that is no longer a member.

    Args:
        store: The keys.
        neighbourhood: Knows the members of the ring.
        runtime: The node's actors.
    """

    # Overrides the node's policy: gossip must not be dropped.
    mailbox_policy: ClassVar[Policy | None] = "wait"

    def __init__(
        self, store: StateStore, neighbourhood: Neighbourhood, runtime: Runtime
    ) -> None:
        StateKeys.__init__(self, runtime.name, store, runtime.thread)
        MemberActor.__init__(self, neighbourhood)
        self._answers = Answers(store)

    def __repr__(self) -> str:
        return f"<NodeState {self._store!r}>"

    def peers(self) -> tuple[str, ...]:
        """Return the names of the ring's members, this node first.

        A member is left out once it has been dead for so long that this node has stopped
        trying to connect to it; see `forget_after`.
        """
        return (self._name, *self._neighbourhood.active())

    @call
    def compare(self, hash: int) -> Any:
        """Return None if a member's keys are the same, else what to compare next."""
        self._neighbourhood.record_chooser(self._calling_member())
        return self._answers.compare(hash)

    @call
    def digest(self, numbers: list[int]) -> dict[str, list[int]]:
        """Return the summaries of the nodes in some buckets."""
        self._calling_member()
        return self._checked(self._answers.digest, numbers)

    @call
    def exchange(self, parts: list[Any], wants: dict[str, Any]) -> list[Any]:
        """Merge the changes that a member sends; return those that it asks for."""
        peer = self._calling_member()
        return self._checked(self._answers.exchange, parts, wants, peer)

    @call
    def tell(self, parts: list[Any]) -> dict[str, list[int]]:
        """Merge the changes that a member sends as a rumour; return what is missing.

        Something is missing if a change before them has not arrived.
        """
        peer = self._calling_member()
        changes = self._checked(read_parts, parts, MAX_NODES)
        self._store.take(changes, peer)
        return plain(self._store.lacks(changes, peer))
