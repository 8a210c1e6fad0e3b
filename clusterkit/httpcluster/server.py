"""The server side of gossip over HTTP: checks the requests of other nodes, and answers.

`wire.http_verifier` decides which requests are accepted, and
`cluster.state.reconciliation` has the answers. Nothing here waits, so a request is
either answered completely or not at all.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from clusterkit.core.heartbeats import plain_beats, read_beats
from clusterkit.errors import ClusterError
from clusterkit.httpcluster.members import MAX_NODES
from clusterkit.httpcluster.transport import MAX_GOSSIP, Response
from clusterkit.structured_logging import LogThrottle, log
from clusterkit.wire.http_message import PeerAnswer
from clusterkit.wire.http_verifier import Accepted
from clusterkit.wire.stream_values import decode_value, encode_value

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

    from clusterkit.cluster.state.reconciliation import Answers
    from clusterkit.httpcluster.members import HttpMembers
    from clusterkit.httpcluster.transport import HttpIdentity
    from clusterkit.wire.http_verifier import Rejection, RequestVerifier

logger = logging.getLogger("clusterkit.http")

OVERLOADED: Final = Response(503, b"")
UNAUTHORIZED: Final = Response(401, b"")
NONSENSE: Final = Response(400, b"")
TOO_LONG: Final = Response(413, b"")

_LOUD: Final = frozenset({"forged", "ring", "name_taken", "replayed", "full"})
"""Reasons that are logged. The others are normal when nodes learn of each other."""


class GossipServer:
    """Answers the gossip requests that one node receives.

    Args:
        identity: Name and credentials of the node.
        verifier: Decides which requests are accepted.
        members: Has the heartbeat counters to exchange.
        answers: Answers the questions in accepted requests.
        now: Returns the time in seconds, from a clock that never goes back.
        refused: Counts refused requests by reason: those of the verifier, `body`,
            `nonsense`.
    """

    def __init__(
        self,
        identity: HttpIdentity,
        verifier: RequestVerifier,
        members: HttpMembers,
        answers: Answers,
        now: Callable[[], float],
        refused: Counter[str],
    ) -> None:
        self._identity = identity
        self._verifier = verifier
        self._members = members
        self._answers = answers
        self._now = now
        self._refused = refused
        self._throttle = LogThrottle(now)

    def __repr__(self) -> str:
        return f"<GossipServer {self._verifier!r}>"

    def answer(self, data: bytes, source: str | None = None) -> Response:
        """Return the response to a request.

        Args:
            data: The body of the request.
            source: Address of the sender, for the log.
        """
        if len(data) > MAX_GOSSIP:
            return self._refuse("body", TOO_LONG, source)
        keys = self._identity.keys
        result = self._verifier.verify(data, keys, self._now())
        if not isinstance(result, Accepted):
            return self._reject(result, source)
        request = result.request
        try:
            body = self._body(request.body, request.sender)
        except (ValueError, ClusterError):
            return self._refuse("nonsense", NONSENSE, source, peer=request.sender)
        answer = PeerAnswer(request.nonce, int(self._now() * 1000), body)
        return Response(200, keys.seal_reply(answer, result.key))

    def _reject(self, rejection: Rejection, source: str | None) -> Response:
        reason, statement = rejection.reason, rejection.statement
        if statement is not None:
            self._refused[reason] += 1
            sealed = self._identity.keys.seal_reply(statement, rejection.key)
            return Response(409, sealed)
        response = OVERLOADED if reason == "full" else UNAUTHORIZED
        return self._refuse(reason, response, source)

    def _body(self, body: bytes, peer: str) -> bytes:
        """Return the body of the answer to an accepted request.

        Raises:
            ValueError: The request is invalid.
        """
        value = decode_value(self._identity.codec, body)
        if type(value) is not list or len(value) != 3 or type(value[2]) is not list:
            raise ValueError("a request must have an event, counters and arguments")
        event, beats, args = value
        self._members.receive(read_beats(beats, MAX_NODES), peer)
        result = self._result(event, args, peer)
        ours = self._members.beats_for(peer) if event == "compare" else {}
        return encode_value(self._identity.codec, [plain_beats(ours), result])

    def _result(self, event: object, args: list[Any], peer: str) -> Any:
        match event, args:
            case "compare", [hash]:
                return self._answers.compare(hash)
            case "digest", [numbers]:
                return self._answers.digest(numbers)
            case "exchange", [parts, wants]:
                return self._answers.exchange(parts, wants, peer)
        raise ValueError("the event or its arguments are unknown")

    def _refuse(
        self, reason: str, response: Response, source: str | None, **fields: object
    ) -> Response:
        self._refused[reason] += 1
        due = self._throttle.due(reason, source or "") if reason in _LOUD else None
        if due is not None:
            event = f"http_{reason}"
            log(logger, logging.WARNING, event, source=source, **fields, **due)
        return response
