"""The health of a node and its members, as plain values for the HTTP pages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

from clusterkit.cluster.readiness import STATUS
from clusterkit.errors import DecodeError
from clusterkit.httpcluster.cluster import HttpCluster

if TYPE_CHECKING:
    from clusterkit.cluster.membership.members import Member
    from clusterkit.httpcluster.members import HttpMember
    from clusterkit.node.node import ClusterNode

    Hosted: TypeAlias = ClusterNode | HttpCluster
    """A node that the pages can show."""

LIVING = frozenset({"alive", "suspect"})
"""States in which a member may be given work."""

NOTHING: Final = object()
"""Stands for the status of a member that has published none, because it is online."""


def why_not_ready(node: Hosted) -> list[str]:
    """Return the reasons why a node should not be given work; none if it is ready."""
    if node.phase != "running":
        return [phase(node)]
    if isinstance(node, HttpCluster):
        return [] if node.is_ready else ["the node is offline"]
    lost = [f"the actor {name} was given up" for name in node.missing_actors]
    if node._is_cut_off():  # noqa: SLF001
        lost.append("the node has lost the store, and other hosts have its keys")
    offline = [] if node.is_ready or lost else ["the node is offline"]
    return lost + offline + [f"no provider of {s}" for s in node.services.missing]


def phase(node: Hosted) -> str:
    """Return the phase of a node as a sentence, such as "the node is starting"."""
    verb = "has" if node.phase == "ended" else "is"
    return f"the node {verb} {node.phase}"


def members_by_status(node: Hosted) -> dict[str, list[dict[str, Any]]]:
    """Return the members as `online` or `offline`: whether they may be given work.

    Args:
        node: The node whose view of the cluster is returned.
    """
    parts: dict[str, list[dict[str, Any]]] = {"online": [], "offline": []}
    for member in node.members.all():
        status = _status(node, member.id)
        online = member.state in LIVING and status is NOTHING
        parts["online" if online else "offline"].append(_row(member, status))
    return parts


def _status(node: Hosted, name: str) -> Any:
    """Return the published status of a member, `NOTHING` if it has none.

    Any status means that the member is offline, even one that this version does not
    know.
    """
    try:
        return node.state.value(name, STATUS, NOTHING)
    except DecodeError:  # from a later version; the store has logged it
        return None


def _row(member: Member | HttpMember, status: Any) -> dict[str, Any]:
    row = {"name": member.id, **member.place()}
    row |= {"state": member.state, "since": round(member.since, 3)}
    return row | ({"status": status} if isinstance(status, str) else {})
