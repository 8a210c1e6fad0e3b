"""What a node has seen of the shutdowns of its peers.

A member counts as `left` as soon as it takes no more work, but its handlers may run for many
seconds after that. Its links tell the rest. It says on each of them that it stops its actors,
and later that they have ended, with a `ShutdownAccount`. Then it says Bye, and holds the
socket as a lifeline until it has ended (`net/lifelines.py`).
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.net.lifelines import Lifelines, wait_closed

if TYPE_CHECKING:
    import socket

    from clusterkit.net.peer import Peer
    from clusterkit.runtime.runtime import Runtime

KEPT_FOR: Final = 3600.0
MAX_KEPT: Final = 60


class ShutdownAccount(NamedTuple):
    """What a node says last about its shutdown.

    Attributes:
        lost: Casts that it has dropped since the shutdown began, or is about to cut.
        unsent: Casts that it still holds for peers that are away.
    """

    lost: int
    unsent: int


@dataclass(slots=True)
class PeerShutdown:
    """The shutdown of one run of a peer.

    Attributes:
        heard_at: When this node has last learnt something of it.
        is_complete: Whether its actors have ended.
        account: None before that.
        seen: The state that its lifeline shows; None if there has been none.
    """

    name: str
    incarnation: int
    heard_at: float
    is_complete: bool = False
    account: ShutdownAccount | None = None
    seen: str | None = None


class Departures:
    """Remembers the latest `MAX_KEPT` shutdowns of peers for `KEPT_FOR` seconds.

    Attributes:
        lifelines: The sockets that this node holds at its own end.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._kept: dict[tuple[str, int], PeerShutdown] = {}
        self.lifelines = Lifelines()

    def begin(self, peer: Peer) -> None:
        """Note that a peer stops its actors."""
        run = peer.name, peer.conversations.incarnation
        if peer.role == "member" and run not in self._kept:
            self._kept[run] = PeerShutdown(*run, self._runtime.now())
            if len(self._kept) > MAX_KEPT:
                del self._kept[next(iter(self._kept))]

    def complete(self, peer: Peer, fields: list[Any]) -> None:
        """Note a peer's Choke for all actors, given the fields behind its policy."""
        # Without an account, it may only mean that the peer has removed a cookie.
        if account := _read_account(fields):
            self.begin(peer)
        if departure := self._kept.get((peer.name, peer.conversations.incarnation)):
            departure.heard_at, departure.is_complete = self._runtime.now(), True
            departure.account = account or departure.account
            # If this node is ending as well, the socket is its own lifeline.
            if account and peer.connection and peer.connection.heir is None:
                peer.connection.heir = partial(self._follow, departure)

    def _follow(self, departure: PeerShutdown, sock: socket.socket | None) -> None:
        if sock is None:  # in a simulation, the Bye counts as the end
            departure.seen = "stopped"
        elif self._runtime.kernel.ended:
            sock.close()
        else:
            departure.seen = "ending"
            self._runtime.kernel.spawn(self._await_end, departure, sock)

    async def _await_end(self, departure: PeerShutdown, sock: socket.socket) -> None:
        with sock:
            departure.seen = "stopped" if await wait_closed(sock) else "unknown"
        departure.heard_at = self._runtime.now()

    def recent(self) -> list[PeerShutdown]:
        """Return the shutdowns that are remembered, the latest first."""
        oldest = self._runtime.now() - KEPT_FOR
        kept = reversed(self._kept.values())
        return [d for d in kept if d.heard_at > oldest or self.state_of(d) == "ending"]

    def is_connected(self, departure: PeerShutdown) -> bool:
        """Return whether the run that shuts down still has its link to this node."""
        link = self._runtime.kernel.peers.get(departure.name)
        if link is None or link.connection is None:
            return False
        return link.conversations.incarnation == departure.incarnation

    def state_of(self, departure: PeerShutdown) -> str:
        """Return `ending`, `stopped`, or `unknown` if this node cannot see the end."""
        if self.is_connected(departure):
            return "ending"
        return departure.seen or "unknown"


def _read_account(fields: list[Any]) -> ShutdownAccount | None:
    """Return the account that a peer has sent; None if it is missing or invalid."""
    if len(fields) < len(ShutdownAccount._fields):
        return None
    account = ShutdownAccount(*fields[: len(ShutdownAccount._fields)])
    return account if all(type(n) is int and 0 <= n < 2**53 for n in account) else None
