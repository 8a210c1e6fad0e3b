"""The effects that the ring's state machine asks its caller to carry out.

They come in order: a change is saved before any message that contains it is sent.
`cluster.ring.effects` carries them out, with links and a disk.
"""

from __future__ import annotations

from dataclasses import field
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from clusterkit.frozen import frozen

if TYPE_CHECKING:
    from collections.abc import Mapping

    from clusterkit.core.ring.cause import Cause
    from clusterkit.core.ring.registers import NameEntry
    from clusterkit.names import NodeInfo


@frozen
class Persist:
    """Save `Membership.to_plain` before carrying out the effects that follow.

    If there is a `Persist`, it is the first effect. A command returns only when its
    change is saved.
    """


@frozen
class Send:
    """Send a message to the node `to`. If it is lost, gossip repeats it later."""

    to: str
    message: tuple[Any, ...]


@frozen
class HandOver:
    """Offer a message to the candidates until one of them has saved it.

    That candidate answers, and `Membership.receive` then returns a `HandedOver` with
    the same ticket. Give each candidate about a second. If all fail, the state stays in
    `Membership.owed`, and has to be offered again later. It is also sent to the first
    member of that ring that contacts this node.
    """

    ticket: int
    candidates: tuple[str, ...]
    message: tuple[Any, ...]


@frozen
class HandedOver:
    """The node `by` has saved the state that was handed over under `ticket`."""

    ticket: int
    by: str


@frozen
class Changed:
    """The members have changed, or a weight or an address: nodes and their weights."""

    old: Mapping[NodeInfo, int]
    new: Mapping[NodeInfo, int]
    cause: Cause


@frozen
class Conflict:
    """This node and `peer` have written the same register of `name` concurrently.

    Both merge to the later stamp of each register, so there is nothing to repair. The
    operator is informed.
    """

    peer: str
    name: str
    ours: NameEntry
    theirs: NameEntry


@frozen
class LeftRing:
    """This node has left a ring that has other members.

    `ticket` is that of the `HandOver` to them. `moved` says that the node left because
    it was inserted into another ring, and not by command.
    """

    ticket: int
    moved: bool


@frozen
class RemovedFromRing:
    """This node was removed from the ring. It is alone now.

    Attributes:
        by: The node that removed it. This node's own name says that the ring has removed
            it because it was dead for `remove_after` seconds.
        age: Whole seconds since the removal.
    """

    by: str
    age: float = field(default=0.0, compare=False)


@frozen
class MergeRefused:
    """The state of `peer` was not merged, because that would have expelled `members`.

    They belong to this node's ring or to that of `peer`.
    """

    peer: str
    members: tuple[str, ...]


@frozen
class ReturnDeclined:
    """The ring of `peer` still listed this node, which stays in its present ring."""

    peer: str


@frozen
class CloseLinks:
    """Close the links to these nodes: they are no longer members.

    Messages that were sent to them before have to go out first, unless the command was
    forced.
    """

    peers: tuple[str, ...]


@frozen
class CountDrop:
    """Something from `peer` was ignored and has to be counted.

    - `foreign`: a state of a ring that does not concern this node.
    - `invalid`: a whole message, or `count` entries of one.
    - `full`: a merge that would have had too many names.
    - `stale`: a request or answer to unite rings that came too late.
    """

    peer: str
    what: Literal["foreign", "invalid", "full", "stale"]
    count: int = 1


Effect: TypeAlias = (
    Persist
    | Send
    | HandOver
    | HandedOver
    | Changed
    | Conflict
    | LeftRing
    | RemovedFromRing
    | MergeRefused
    | ReturnDeclined
    | CloseLinks
    | CountDrop
)
