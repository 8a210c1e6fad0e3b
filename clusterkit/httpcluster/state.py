"""`cluster.state`: the keys that each member of a cluster over HTTP publishes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.cluster.state.keys import StateKeys

if TYPE_CHECKING:
    from clusterkit.cluster.state.replicas import StateStore
    from clusterkit.httpcluster.members import HttpMembers
    from clusterkit.runtime.thread_guard import ThreadGuard


class HttpState(StateKeys):
    """Published keys of all members; used like `ClusterNode.state`.

    Guarantees:
        As for `NodeState`. Only a node itself writes its keys. The other members see
        its writes in order. When a node restarts, its earlier keys are gone.

    Args:
        name: Name of the node.
        store: Keeps the keys of all members.
        thread: Checks that methods are called in the node's thread.
        members: The members of the cluster.
    """

    def __init__(
        self, name: str, store: StateStore, thread: ThreadGuard, members: HttpMembers
    ) -> None:
        super().__init__(name, store, thread)
        self._members = members

    def __repr__(self) -> str:
        return f"<HttpState {self._store!r}>"

    def peers(self) -> tuple[str, ...]:
        """Return the names of the members, this node first, without forgotten ones."""
        return self._members.names()
