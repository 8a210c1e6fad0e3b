"""The local counterpart of `Peer`, for calls and monitors within one node."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias, final

from clusterkit.wire.outbox import Outbox

if TYPE_CHECKING:
    from clusterkit.net.peer import Peer
    from clusterkit.wire.messages import Record


Origin: TypeAlias = "Peer | LocalPeer"
"""The sender of a message, which its answer goes to."""


@final
class LocalPeer:
    """This node itself, in the place of a peer.

    It has the attributes and methods of `Peer` that mailboxes, actors and monitors use,
    so that they can treat local and remote messages alike. `Monitors` also uses one as the
    stand-in for a node that is not known yet, under that node's name.

    Attributes:
        name: This node's name.
        role: `member`. A cast that a host passes on has a `LocalPeer`, too, with the name
            and the role of its first sender.
        open_calls: Local calls that are not answered yet, by number.
        dependents: Number of local calls, streams and monitors.
        served_streams: Number of local streams whose handlers run.
        outbox: Always empty.
    """

    down = False

    def __init__(self, name: str, role: str = "member") -> None:
        self.role = role
        self.name = name
        self.open_calls: dict[int, Record] = {}
        self.dependents = self.served_streams = 0
        self.outbox = Outbox()

    def __repr__(self) -> str:
        return f"<LocalPeer {self.name}>"

    def count_standing(self, change: int) -> None:
        """Count a stream or monitor that begins (1) or ends (-1)."""
        self.dependents += change

    def wake(self) -> None:
        """Do nothing, since local answers are delivered at once."""

    def flush(self) -> None:
        """Do nothing, as in `wake`."""
