"""How a node gets into another ring: by a request to unite rings, or by an insert.

A node is in exactly one ring. To get into another one it leaves its ring, or unites the
two. When each of these functions applies is decided in `protocol`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.core.ring.effects import LeftRing
from clusterkit.core.ring.registers import NameEntry, Registers, Stamp
from clusterkit.core.ring.split import kept_in_meeting
from clusterkit.core.ring.state import Kind, RingMessage, RingState
from clusterkit.core.vector_clock import VectorClock

if TYPE_CHECKING:
    from clusterkit.core.ring.local_state import LocalState
    from clusterkit.core.ring.step import RingStep
    from clusterkit.names import NodeInfo


def adopt(step: RingStep, theirs: RingState) -> None:
    """Leave this node's ring and join the one that `theirs` is a state of."""
    local = step.local
    ticket = local.adopt(theirs)
    local.correct_address()
    step.cause = "join"
    if ticket is not None:
        step.note(LeftRing(ticket, moved=True))
        step.hand_over(ticket)
    step.spread(theirs.entries)


def unite(
    step: RingStep, sender: str, theirs: RingState, peer: NodeInfo | None = None
) -> None:
    """Merge the ring of a peer with this node's ring, and keep the members of both.

    Args:
        step: The step that this belongs to.
        sender: The peer.
        theirs: The state of its ring.
        peer: The sender with its address, if it has to be a member afterwards.
    """
    local, mine = step.local, step.local.state
    kept = kept_in_meeting(mine, theirs, sender)
    kept |= kept_in_meeting(theirs, mine, local.name)
    local.unite(theirs, peer, sorted(kept - {local.name}))
    local.correct_address()
    step.cause = "join"
    step.spread(mine.entries, {sender})


def send_missing(step: RingStep, sender: str, theirs: RingState) -> None:
    """Send this node's state to a peer if it has more than the peer's state."""
    if step.local.state.has_more_than(theirs):
        step.send(sender, Kind.REPLY)


def report_departure(
    step: RingStep, sender: str, theirs: RingState, stamp: Stamp
) -> None:
    """Tell a peer that still lists this node that the node has left its ring.

    A state of that ring that waits for a handover is offered to the peer first.

    Args:
        step: The step that this belongs to.
        sender: The peer.
        theirs: The peer's state, which lists this node.
        stamp: The stamp by which this node left.
    """
    local = step.local
    for ticket, owed in local.owed.items():
        if owed.is_same_ring(theirs):
            step.send(sender, Kind.FAREWELL, ticket, state=owed)
    record = theirs.entries[local.name].record
    entries = Registers({local.name: NameEntry(stamp, record, local.now)})
    ids = theirs.ring_ids & local.left.keys()
    left = RingState(ids, entries, VectorClock(), local.state.lamport)
    step.send(sender, Kind.LEFT, state=left)


def on_join(step: RingStep, sender: str, message: RingMessage) -> None:
    """Handle a peer's request to unite its ring with this node's.

    A peer that is alone is added to this ring. If this node is alone, it joins the
    peer's ring. Otherwise the two rings are merged. The peer gets the result as an
    answer.
    """
    local, mine, theirs = step.local, step.local.state, message.state
    incarnation = message.marks[0]
    if not theirs.entries.is_member(sender):
        step.drop(sender, "invalid")
        return
    if _has_left_since(mine, sender, incarnation, theirs.lamport):
        step.drop(sender, "stale")
        # The digest has this node's Lamport time. If the sender has lost its state file
        # and its clock was set back, its next request is later than its leave.
        step.send_digest(sender, Kind.DIGEST)
        return
    same_ring = mine.is_same_ring(theirs)
    if not same_ring and theirs.entries.present == (sender,):
        _admit_lone_node(step, sender, theirs)
    elif not same_ring and local.alone:
        local.adopt(theirs)
        weight = mine.entries[local.name].record.weight
        if weight != local.weight and not theirs.entries.is_member(local.name):
            local.set_record(local.node, weight)  # as if this node had asked
        local.correct_address()
        step.cause = "join"
        step.spread(theirs.entries, {sender})
    else:
        unite(step, sender, theirs, theirs.entries[sender].node(sender))
    step.send(sender, Kind.ANSWER, *message.marks, local.incarnation)


def _admit_lone_node(step: RingStep, sender: str, theirs: RingState) -> None:
    local, mine = step.local, step.local.state
    asker, known = theirs.entries[sender], mine.entries.get(sender)
    weight = (known if known and known.present else asker).record.weight
    local.admit(asker.node(sender), weight, theirs.lamport)
    step.cause = "join"
    step.spread(mine.entries, {sender})


def accept_answer(step: RingStep, sender: str, message: RingMessage) -> None:
    """Handle the answer to a request of this node to unite rings.

    If this node is alone and the peer's ring lists it, the node joins that ring.
    Otherwise the two rings are merged.
    """
    local, theirs = step.local, message.state
    local.meeting.discard(sender)
    if not theirs.entries.is_member(sender):
        step.drop(sender, "invalid")
    elif _has_left_since(local.state, sender, message.marks[2], theirs.lamport):
        step.drop(sender, "stale")
    elif local.alone and _is_listed_by_another_ring(local, theirs):
        adopt(step, theirs)
    else:
        unite(step, sender, theirs, theirs.entries[sender].node(sender))
        send_missing(step, sender, theirs)


def decline(step: RingStep, sender: str, theirs: RingState) -> None:
    """Refuse an answer that this node no longer waits for.

    If the peer's ring lists this node, report to it that the node has left.
    """
    step.drop(sender, "stale")
    if _is_listed_by_another_ring(step.local, theirs):
        report_departure(step, sender, theirs, step.local.stay_out(theirs))


def _has_left_since(mine: RingState, peer: str, incarnation: int, lamport: int) -> bool:
    """Return whether `peer` left this ring by itself after it sent a message.

    A later incarnation is always right: it may have lost its state file, and with it the
    Lamport time. An earlier one is right if its Lamport time is higher: then only its
    clock was set back.
    """
    entry = mine.entries.get(peer)
    if entry is None or entry.present or entry.member.name != peer:
        return False
    left = entry.member
    return incarnation <= left.incarnation and lamport < left.lamport


def _is_listed_by_another_ring(local: LocalState, theirs: RingState) -> bool:
    """Return whether `theirs` is the state of another ring, and lists this node."""
    listed = theirs.entries.is_member(local.name)
    return listed and not local.state.is_same_ring(theirs)
