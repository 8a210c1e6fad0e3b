"""A Byzantine member of an HTTP cluster: it has the cookie, and sends false data."""

from __future__ import annotations

from clusterkit.httpcluster.transport import Response
from clusterkit.wire.codec import Codec
from clusterkit.wire.http_message import (
    HttpKeys,
    PeerAnswer,
    PeerStatement,
    read_request,
)
from clusterkit.wire.http_verifier import RemoteNode
from clusterkit.wire.seal import stretch
from clusterkit.wire.stream_values import decode_value, encode_value

from .http_world import COOKIE, url

LIFE = b"l" * 16


class ByzantineMember:
    """Sends any answers and requests, under a valid seal.

    Args:
        name: The name under which it appears.
        answer: Called with the event and the arguments of a request. Returns the answer
            `[counters, result]`, or its bytes.
        place: The URL that it claims as its own.

    Attributes:
        requests: The requests that it got: sender, event, counters and arguments.
        time_ms: The time that it claims.
    """

    def __init__(
        self, name="byzantine", answer=lambda event, args: [{}, None], place=None
    ):
        self.name = name
        self.place = url(name) if place is None else place
        self.answer = answer
        self.requests = []
        self.time_ms = 0
        self.statements = 0
        self._keys = HttpKeys([stretch(COOKIE.encode())])
        self._codec = Codec(2**20)
        self._asked = {}
        self._nonces = 0

    def gossip(self, data, source):
        """Answer a request."""
        request = read_request(self._keys.open(data)[0])
        if request.receiver != self.name:
            return self._reply(409, self.statement(request))
        event, counters, args = decode_value(self._codec, request.body)
        self.requests.append((request.sender, event, counters, args))
        result = self.answer(event, args)
        body = (
            result if isinstance(result, bytes) else encode_value(self._codec, result)
        )
        return self._reply(200, PeerAnswer(request.nonce, self.time_ms, body))

    def statement(self, request):
        """Return its answer to the question who is there."""
        self.statements += 1
        return PeerStatement(request.nonce, self.time_ms, LIFE, self.name, self.place)

    def _reply(self, status, reply):
        return Response(status, self._keys.seal_reply(reply, 0))

    def ask(self, node, event, counters, *args, now=0.0):
        """Send a request to a node; return the response and the decoded answer."""
        return self.send(node, encode_value(self._codec, [event, counters, list(args)]))

    def send(self, node, body, now=0.0):
        """Send any body to a node; return the response and the decoded answer."""
        known = self._asked.setdefault(node.name, RemoteNode())
        for _ in range(2):
            self._nonces += 1
            nonce = self._nonces.to_bytes(16, "big")
            request = known.request("ring", self.name, nonce, body, now)
            response = node.gossip(self._keys.seal(request), self.name)
            reply = self._keys.open_reply(response.body, nonce)
            if reply is None:
                return response, None
            answer_body = known.handle_reply(reply, now)
            if answer_body is not None:
                return response, decode_value(self._codec, answer_body)
        raise AssertionError("the node has not accepted the request")


def encoded(value):
    from clusterkit.wire.codec import Codec
    from clusterkit.wire.stream_values import encode_value

    return encode_value(Codec(2**20), value)
