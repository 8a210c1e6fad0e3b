"""The operator's commands on a ring: insert, update, remove, leave, meet, move.

Each command is a function of the `RingStep` that it belongs to. It checks all arguments
before it changes anything.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.core.hash_ring_validation import check_weight
from clusterkit.core.ring.effects import LeftRing
from clusterkit.core.ring.registers import MAX_NAMES
from clusterkit.core.ring.state import IF_WANTED, Kind
from clusterkit.errors import RingError
from clusterkit.names import NodeInfo, check_name, node_info

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.core.ring.local_state import LocalState
    from clusterkit.core.ring.step import RingStep


def valid_weight(weight: object, default: int) -> int:
    """Return `weight`, or `default` if it is None.

    Raises:
        RingError: It is not an integer from 1 to 65,536.
    """
    try:
        return default if weight is None else check_weight(weight)
    except ValueError as error:
        raise RingError(str(error)) from error


def insert(step: RingStep, nodes: Iterable[NodeInfo | str], weight: int | None) -> None:
    """Make nodes members that are not, and send them the ring's state."""
    local = step.local
    fresh = _absent_nodes(local, nodes)
    chosen = valid_weight(weight, local.weight)
    if not fresh:
        return
    known = local.state.entries
    if len(known.keys() | fresh.keys()) > MAX_NAMES:
        raise RingError(
            f"a ring has at most {MAX_NAMES} names, removed ones included, which are "
            "forgotten after tombstone_ttl"
        )
    local.add_members(dict.fromkeys(fresh.values(), chosen))
    step.send_state(fresh)
    step.spread(known, fresh)


def update(step: RingStep, node: NodeInfo | str, weight: int | None) -> None:
    """Set a member's address and weight; insert the node if it is not a member."""
    local, node = step.local, node_info(node)
    entry = local.state.entries.get(node.id)
    if entry is None or not entry.present:
        insert(step, [node], weight)
        return
    if node.id == local.name and node != local.node:
        raise RingError(f"{node.id} listens on {local.node}, not on {node}")
    chosen = valid_weight(weight, entry.record.weight)
    if (entry.node(node.id), entry.record.weight) != (node, chosen):
        known = local.state.entries
        local.set_record(node, chosen)
        step.spread(known)


def remove(step: RingStep, names: Iterable[str]) -> None:
    """Remove other members, and send them the change."""
    local, known = step.local, step.local.state.entries
    asked = {check_name(name, "node id") for name in names} - {local.name}
    gone = sorted(name for name in asked if known.is_member(name))
    if not gone:
        return
    local.remove(gone)
    changed = local.state.entries.changed_since(known)
    step.send_some(gone, changed)
    step.spread(known)


def remove_dead(step: RingStep, name: str) -> None:
    """Remove a member that has been dead for long; it rejoins if it comes back."""
    local, known = step.local, step.local.state.entries
    if name != local.name and known.is_member(name):
        local.remove_dead(name)
        step.spread(known)


def leave(step: RingStep) -> None:
    """Leave the ring, and cancel pending requests to unite rings.

    A node that is alone only cancels the requests. It keeps its list of members, because
    nodes that were removed while they were down learn of their removal from that list.
    """
    local = step.local
    if local.alone:
        local.cancel_meetings()
        return
    ticket = local.leave()
    if ticket is not None:
        step.note(LeftRing(ticket, moved=False))
        step.hand_over(ticket)


def meet(step: RingStep, peer: str, *, if_wanted: bool = False) -> None:
    """Ask a node that is not a member to unite its ring with this one."""
    local = step.local
    if peer == local.name or local.state.entries.is_member(peer):
        return
    local.meeting.add(peer)
    generation = local.generation + (IF_WANTED if if_wanted else 0)
    step.send(peer, Kind.JOIN, local.incarnation, generation)


def _absent_nodes(
    local: LocalState, nodes: Iterable[NodeInfo | str]
) -> dict[str, NodeInfo]:
    """Return those of `nodes` that are not members, by name.

    Raises:
        RingError: A node is a member, or is given twice, with different addresses.
    """
    fresh: dict[str, NodeInfo] = {}
    for node in map(node_info, nodes):
        entry = local.state.entries.get(node.id)
        present = entry is not None and entry.present
        known = entry.node(node.id) if entry and present else fresh.get(node.id, node)
        if known != node:
            raise RingError(
                f"{node.id} is a member at {known.address}, not at {node.address}: "
                "use update to move it"
            )
        if not present:
            fresh[node.id] = node
    return fresh
