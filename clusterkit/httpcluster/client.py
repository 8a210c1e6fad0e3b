"""The client side of gossip over HTTP: sends signed requests and checks the answers.

`cluster.state.reconciliation` decides what is asked, and `server` is the other side. An
answer counts only if it was signed for the request that it belongs to.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from clusterkit.core.heartbeats import plain_beats, read_beats
from clusterkit.errors import ConfigError
from clusterkit.httpcluster.members import MAX_NODES
from clusterkit.httpcluster.node_url import read_url
from clusterkit.httpcluster.transport import NoAnswer
from clusterkit.wire.http_message import NONCE_BYTES
from clusterkit.wire.http_verifier import RemoteNode
from clusterkit.wire.stream_values import decode_value, encode_value

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable
    from random import Random

    from clusterkit.httpcluster.members import HttpMembers
    from clusterkit.httpcluster.transport import HttpIdentity, HttpPost

ROUTE: Final = "/gossip"
"""Path after a node's URL."""

TRIES: Final = 3
"""Requests before giving up. The first one may only learn the node's name, and the
second one may find that the node has restarted."""

MAX_KNOWN: Final = 2_000
"""URLs whose node is remembered, and nodes whose URL is. When there are more, the one
that was used longest ago is dropped."""

_MEANINGS: Final = {
    **dict.fromkeys((301, 302, 307, 308), ": it has moved; use its new URL"),
    401: ": it has another cookie or ring, or the name of this node",
    404: ": there is no cluster node at this URL",
    503: ": it is overloaded or has shut down",
}


class OwnAnswer(NoAnswer):
    """The request reached this node itself."""


class GossipClient:
    """Sends the gossip requests of one node.

    Args:
        identity: Name and credentials of the node.
        members: Has the URLs of members, and the heartbeat counters to exchange.
        now: Returns the time in seconds, from a clock that never goes back.
        rng: Random numbers for nonces.
        refused: Counts refused answers by reason: `answer`, `name_taken`.
    """

    def __init__(
        self,
        identity: HttpIdentity,
        members: HttpMembers,
        post: HttpPost,
        now: Callable[[], float],
        rng: Random,
        refused: Counter[str],
    ) -> None:
        self._identity = identity
        self._members = members
        self._post = post
        self._now = now
        self._rng = rng
        self._refused = refused
        self._known: dict[str, RemoteNode] = {}  # by URL
        self._met: dict[str, str] = {}  # URLs by name

    def __repr__(self) -> str:
        return f"<GossipClient {len(self._known)} known>"

    def name_at(self, url: str) -> str:
        """Return the name of the node that last answered at a URL, "" if none did."""
        known = self._known.get(url)
        return "" if known is None else known.name

    def is_shared(self, url: str) -> bool:
        """Return whether the node that last answered at a URL publishes another URL.

        This is so for the URL of a load balancer, where several nodes answer.
        """
        known = self._known.get(url)
        return known is not None and known.url != url

    async def meet(self, url: str) -> str:
        """Return the name of the node at a URL, and send its later requests to it.

        They go to the URL that the node publishes, if that may be dialled. At `url`
        there may be a load balancer, which could send the next request to another node.

        Raises:
            NoAnswer: No node of this cluster answered.
        """
        if self.is_shared(url) or self.name_at(url) == self._identity.name:
            del self._known[url]
        name = self.name_at(url) or await self._introduce(url)
        own_url = self._published_url(url)
        if own_url != url and await self._is_at(own_url, name):
            url = own_url
        self._met.pop(name, None)
        if len(self._met) >= MAX_KNOWN:
            del self._met[next(iter(self._met))]
        self._met[name] = url
        return name

    async def _introduce(self, url: str) -> str:
        """Ask the node at a URL for its name."""
        known = self._node_at(url)
        if await self._send(url, known, b"") is not None:
            raise self._bad("an answer to a request without a question")
        self._refuse_own_name(url, known)
        return known.name

    def _published_url(self, url: str) -> str:
        """Return the URL that the node at `url` publishes, or `url` itself.

        It returns `url` if the published URL is invalid, or may not be dialled.
        """
        known = self._known.get(url)
        with suppress(ConfigError):  # a peer may publish anything
            own_url = url if known is None else read_url(known.url)
            return own_url if self._members.may_dial(own_url) else url
        return url

    async def _is_at(self, url: str, name: str) -> bool:
        """Return whether the node with this name answers at a URL."""
        with suppress(NoAnswer):
            return (self.name_at(url) or await self._introduce(url)) == name
        return False

    async def ask(self, peer: str, event: str, *args: Any) -> Any:
        """Send a question to a peer and return the answer; see `reconciliation.Ask`.

        Raises:
            NoAnswer: There was no valid answer, or the peer must not be dialled.
        """
        url = self._met.get(peer) or self._members.url(peer)
        if url is None:
            raise NoAnswer(f"no URL of {peer} is known that this node may dial")
        try:
            return await self._ask(url, peer, event, args)
        except NoAnswer:
            self._met.pop(peer, None)  # it may have another URL now
            raise

    async def _ask(self, url: str, peer: str, event: str, args: tuple[Any, ...]) -> Any:
        """Send requests to a URL until the peer accepts one."""
        for _ in range(TRIES):
            known = self._node_at(url)
            if known.name not in ("", peer):
                raise NoAnswer(f"the node {known.name} answers there, not {peer}")
            receiver = known.name
            answer = await self._send(url, known, self._body(receiver, event, args))
            if answer is not None and receiver:
                return self._read(answer, peer)
            if answer is not None:
                raise self._bad("an answer to a request without a question")
            self._refuse_own_name(url, known)
        raise NoAnswer(f"it accepted none of {TRIES} requests")

    async def _send(self, url: str, known: RemoteNode, body: bytes) -> bytes | None:
        """Send a request once.

        Returns:
            The body of the answer; None if the node only introduced itself, and the
            request has to be repeated.
        """
        keys, me = self._identity.keys, self._identity
        nonce = self._rng.randbytes(NONCE_BYTES)
        request = known.request(me.ring, me.name, nonce, body, self._now())
        response = await self._post(url + ROUTE, keys.seal(request))
        try:
            reply = keys.open_reply(response.body, nonce)
        except ConfigError as error:
            raise self._bad(f"an invalid answer: {error}") from error
        if reply is None and response.status in (200, 409):
            raise self._bad("an answer that was not signed with a cookie of this node")
        if reply is None:
            meaning = _MEANINGS.get(response.status, "")
            raise NoAnswer(f"status {response.status}{meaning}")
        return known.handle_reply(reply, self._now())

    def _body(self, receiver: str, event: str, args: tuple[Any, ...]) -> bytes:
        if not receiver:
            return b""  # no node accepts a question that does not name it
        beats = self._members.beats_for(receiver) if event == "compare" else {}
        question = [event, plain_beats(beats), list(args)]
        return encode_value(self._identity.codec, question)

    def _read(self, body: bytes, by: str) -> Any:
        value = decode_value(self._identity.codec, body)
        if type(value) is not list or len(value) != 2:
            raise self._bad("an answer in an unknown format")
        try:
            beats = read_beats(value[0], MAX_NODES)
        except ValueError as error:
            raise self._bad(str(error)) from error
        self._members.receive(beats, by)
        return value[1]

    def _node_at(self, url: str) -> RemoteNode:
        known = self._known.pop(url, None) or RemoteNode()
        if len(self._known) >= MAX_KNOWN:
            del self._known[next(iter(self._known))]
        self._known[url] = known
        return known

    def _refuse_own_name(self, url: str, known: RemoteNode) -> None:
        """Raise NoAnswer if the node at a URL has this node's name.

        Only this node at its own URL is remembered. Behind a load balancer another node
        may answer next time, and a namesake may be renamed.
        """
        if known.name != self._identity.name:
            self._members.check_url(known.name, known.url)
            return
        is_itself = known.life == self._identity.life
        if not is_itself or known.url != url:
            self._known.pop(url, None)
        if is_itself:
            raise OwnAnswer("this URL leads to this node itself")
        self._refused["name_taken"] += 1
        raise NoAnswer(f"another node is also named {known.name}")

    def _bad(self, reason: str) -> NoAnswer:
        self._refused["answer"] += 1
        return NoAnswer(reason)
