"""Verification of HTTP requests between nodes.

`RequestVerifier` accepts a request if it is authentic, meant for this process, recent,
and new. A sender keeps a `RemoteNode` per URL, which knows what the requests to that
node must contain.

No request makes the verifier raise. The order of the checks is part of the protocol:
the signature comes first, so a sender without the cookie costs no more than checking
it, and learns nothing.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.wire.http_message import (
    LIFE_BYTES,
    PeerAnswer,
    PeerRequest,
    PeerStatement,
    read_request,
)

if TYPE_CHECKING:
    from clusterkit.wire.http_message import HttpKeys, Reply

WINDOW: Final = 30.0
"""Seconds by which a request's time may differ from the receiver's clock: how long a
request may be under way."""

MAX_NONCES: Final = 100_000
"""Requests that are remembered, so that none is accepted twice: about 1,600 a
second."""

Refused: TypeAlias = Literal[
    "forged",
    "invalid",
    "ring",
    "name_taken",
    "unnamed",
    "misdirected",
    "life",
    "clock",
    "replayed",
    "full",
]
"""Why a request is refused.

- `forged`: made without one of our cookies.
- `invalid`: authentic, but malformed.
- `ring`: from another cluster.
- `name_taken`: from another node that uses our name.
- `replayed`: accepted before.
- `full`: more requests than can be remembered. Refusing new ones is safer than
  forgetting old ones, which could then be replayed.

The reply to these four is a statement, from which the sender learns the right values:

- `unnamed`: names no receiver, to ask for a statement.
- `misdirected`: meant for another node.
- `life`: meant for an earlier process of this node.
- `clock`: under way for too long, or one of the two clocks has jumped."""


@frozen
class Accepted:
    """An accepted request, and the index of the key to sign the answer with."""

    request: PeerRequest
    key: int


@frozen
class Rejection:
    """A refused request: the reason, and the statement to reply with, if any."""

    reason: Refused
    statement: PeerStatement | None = None
    key: int = 0


class RequestVerifier:
    """Decides which requests one process accepts.

    Args:
        ring: The cluster's name.
        name: This node's name.
        life: `LIFE_BYTES` random bytes that identify this process.
        url: The URL at which this node is reached.
    """

    def __init__(self, ring: str, name: str, life: bytes, url: str) -> None:
        self._ring = ring
        self._name = name
        self._url = url
        self.life = life
        # Until when each request is remembered, in ms. The clock never goes back, so
        # the oldest is first.
        self._nonces: OrderedDict[tuple[str, bytes], int] = OrderedDict()

    def __repr__(self) -> str:
        return f"<RequestVerifier of {self._name} nonces={len(self._nonces)}>"

    def verify(self, data: bytes, keys: HttpKeys, now: float) -> Accepted | Rejection:
        """Return the request, or why it is refused.

        Args:
            data: The body of a POST.
            keys: The keys of the current cookies.
            now: The time, in seconds, of a monotonic clock.
        """
        opened = keys.open(data)
        if opened is None:
            return Rejection("forged")
        try:
            request = read_request(opened[0])
        except ConfigError:
            return Rejection("invalid")
        now_ms = int(now * 1000)
        reason = self._mistake(request, now_ms)
        if reason is not None:
            return Rejection(reason, self._statement(request.nonce, now_ms), opened[1])
        reason = self._refuse(request, now_ms)
        return Accepted(request, opened[1]) if reason is None else Rejection(reason)

    def _statement(self, nonce: bytes, now_ms: int) -> PeerStatement:
        return PeerStatement(nonce, now_ms, self.life, self._name, self._url)

    def _mistake(self, request: PeerRequest, now_ms: int) -> Refused | None:
        """Return what a sender of our cluster has wrong about this node, or None."""
        if request.ring != self._ring:
            return None
        if not request.receiver:
            return "unnamed"
        if request.receiver != self._name:
            return "misdirected"
        if request.life != self.life:
            return "life"
        return "clock" if abs(request.time_ms - now_ms) > WINDOW * 1000 else None

    def _refuse(self, request: PeerRequest, now_ms: int) -> Refused | None:
        if request.ring != self._ring:
            return "ring"
        if request.sender == self._name:
            return "name_taken"
        self._forget(now_ms)
        nonce = request.sender, request.nonce
        if nonce in self._nonces:
            return "replayed"
        if len(self._nonces) >= MAX_NONCES:
            return "full"
        # From then on the request's time is outside the window, so a repetition is
        # refused for its time.
        self._nonces[nonce] = now_ms + int(2 * WINDOW * 1000)
        return None

    def _forget(self, now_ms: int) -> None:
        while self._nonces and next(iter(self._nonces.values())) < now_ms:
            self._nonces.popitem(last=False)


class RemoteNode:
    """What a sender has learned about the node at one URL.

    Attributes:
        name: The node's name; "" before its first statement.
        life: The life of its process.
        url: The URL at which it says it is reached. The caller must check it.
    """

    def __init__(self) -> None:
        self.name = self.url = ""
        self.life = bytes(LIFE_BYTES)
        self._ahead_ms = 0

    def __repr__(self) -> str:
        return f"<RemoteNode {self.name or 'unknown'}>"

    def request(
        self, ring: str, sender: str, nonce: bytes, body: bytes, now: float
    ) -> PeerRequest:
        """Return a request to the node.

        While the node's name is unknown, the request has no body, and asks for a
        statement.

        Args:
            ring: The cluster's name.
            sender: This node's name.
            nonce: Random bytes that were never used before.
            body: The encoded request.
            now: The time, in seconds, of this node's clock.
        """
        time_ms = max(0, int(now * 1000) + self._ahead_ms)
        asked = body if self.name else b""
        return PeerRequest(ring, sender, self.name, self.life, time_ms, nonce, asked)

    def handle_reply(self, reply: Reply, now: float) -> bytes | None:
        """Learn from a reply; return its body, or None to send the request again.

        Args:
            reply: The reply to the last request.
            now: The time, in seconds, of this node's clock.
        """
        self._ahead_ms = reply.time_ms - int(now * 1000)
        if isinstance(reply, PeerAnswer):
            return reply.body
        self.name, self.life, self.url = reply.name, reply.life, reply.url
        return None
