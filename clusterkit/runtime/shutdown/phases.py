"""The phases of a shutdown, and the fate of a message in each. Nothing here has state.

    SERVING → FINISHING → CLOSING → QUIETING ⇄ STOPPING → LEAVING
                                        ↘ STALLED ↗

A shutdown that was cancelled begins again, but a door that has closed stays closed. The
public `node.phase` is coarser, and says only whether the node should get work.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Literal


class Phase(IntEnum):
    """How far a node has come with its shutdown."""

    SERVING = 0
    """It has announced no end. It may be waiting for tasks that no other node could take."""
    FINISHING = 1
    """Jobs and tasks finish, and entities move. Only actors can still start actors."""
    CLOSING = 2
    """The door closes, and the peers are told. Casts can go back from now on."""
    QUIETING = 3
    """The node waits until no handler is queued or running; again before each actor stops."""
    STALLED = 4
    """`QUIETING` makes no progress. A handler may await an event that a timer or task sets."""
    STOPPING = 5
    """The node stops the entities that were not handed over, or one of its actors."""
    LEAVING = 6
    """All actors have ended or are cut. The node leaves the ring, and closes its links."""


Fate = Literal["admit", "hold", "return", "refuse"]
"""A message enters the mailbox, waits at the door, goes back to its sender, or fails."""

Sort = Literal["peer's cast", "stranded cast", "peer's call", "own new work"]
"""What has to pass the door. A stream counts as a call. The node's *own new work* is a
timer's message, an `Own` cast, or a cast from code that is no handler. Calls within the node
and the casts of its handlers always enter. A peer's cast is *stranded* if it should go back
but cannot, for example because its sender has gone."""

Receiver = Literal["open", "working", "stopping", "stopped"]
"""The state of a receiver with regard to one message; the door finds it out.

- open: A handler may be waiting for the message, or its sender shuts down too and could not
  keep it. An entity is open to peers until it is stopped.
- working: It can finish without the message.
- stopping: For a call, it was asked to stop. For own work, it has outlasted its notice.
- stopped: It is an entity that the message would start again after its stop.
"""


def fate(phase: Phase, sort: Sort, receiver: Receiver, earlier: Fate = "admit") -> Fate:
    """Return what becomes of a message for an actor or entity that exists.

    A peer's cast that is held enters if its receiver opens. It goes back if the receiver
    still has work at `returns_at` or has stopped, or if the door holds a whole window of that
    peer's casts. A stranded cast enters, unless it would overtake casts that have gone back.

    Args:
        phase: The node's shutdown phase.
        sort: The sort of message.
        receiver: The state of its receiver.
        earlier: The fate of the peer's earlier casts to that receiver. The message must not
            overtake them.
    """
    if phase < Phase.CLOSING:
        return "admit"
    if sort == "own new work":
        would_prolong = receiver == "working" and phase is Phase.QUIETING
        return "hold" if would_prolong or receiver == "stopping" else "admit"
    if sort == "stranded cast":
        return "hold" if earlier == "return" else "admit"
    if earlier == "return" or receiver == "stopped":
        return "return" if sort == "peer's cast" else "refuse"
    if sort == "peer's call":
        return "refuse" if earlier == "hold" or receiver == "stopping" else "admit"
    return "admit" if earlier == "admit" and receiver == "open" else "hold"
