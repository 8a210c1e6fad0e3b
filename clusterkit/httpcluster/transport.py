"""Requests to other nodes: the identity that signs them, and the `HttpPost` that sends them.

That is httpx, or a replacement in simulations.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import urlsplit

from clusterkit.discovery.http import RequestFailed, open_client, send
from clusterkit.errors import ClusterError
from clusterkit.frozen import frozen
from clusterkit.net.host_lookup import LookupFailed, host_lookups
from clusterkit.wire.codec import Codec
from clusterkit.wire.http_message import MAX_HEAD, HttpKeys
from clusterkit.wire.seal import stretch

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

WITHIN: Final = 5.0
"""Seconds for a request and its answer, after the look-up of the host."""

MAX_GOSSIP: Final = 256 * 1024
"""Largest body of a request or an answer, in bytes."""

OCTETS: Final = {"Content-Type": "application/octet-stream"}


class NoAnswer(ClusterError):
    """A request got no usable answer; the text has the reason."""

    code = "no_answer"


@frozen
class Response:
    """The answer to a request."""

    status: int
    """The status code."""

    body: bytes
    """The body, of up to `MAX_GOSSIP` bytes."""


class HttpPost(Protocol):
    """Sends POST requests."""

    async def __call__(self, url: str, body: bytes) -> Response:
        """Send a request, and return the answer.

        Raises:
            NoAnswer: There was no answer within `WITHIN` seconds, or it was too long.
        """


@asynccontextmanager
async def httpx_post() -> AsyncIterator[HttpPost]:
    """Yield an `HttpPost` that uses httpx, and close its connections after the block.

    Raises:
        ConfigError: httpx is not installed.
    """
    async with open_client() as client:

        async def post(url: str, body: bytes) -> Response:
            try:
                # Before the request, whose time it must not take.
                await host_lookups().addresses(urlsplit(url).hostname or "")
                answer = await send(
                    client, "POST", url, OCTETS, body, within=WITHIN, most=MAX_GOSSIP
                )
            except LookupFailed as error:
                raise NoAnswer(f"cannot resolve the host: {error}") from error
            except RequestFailed as error:
                raise NoAnswer(str(error)) from error
            return Response(answer.status, answer.body)

        yield post


class HttpIdentity:
    """Identifies a node to the others; a `Holder` of cookies for a `Keyring`.

    Args:
        life: Random bytes that identify this process of the node.
        cookies: The first signs requests; all are accepted. `stretch` must have been
            called for each, because here it would block the event loop.

    Attributes:
        codec: Encodes the bodies of requests and answers.
        keys: The keys that were derived from the cookies.
    """

    def __init__(
        self, ring: str, name: str, life: bytes, cookies: Sequence[bytes]
    ) -> None:
        self.ring = ring
        self.name = name
        self.life = life
        self.codec = Codec(MAX_GOSSIP - MAX_HEAD)
        self.use_cookies(cookies)

    def __repr__(self) -> str:
        return f"<HttpIdentity {self.name} of {self.ring}>"

    def use_cookies(self, cookies: Sequence[bytes]) -> None:
        """Replace the cookies."""
        self.cookies = list(cookies)
        self.keys = HttpKeys([stretch(cookie) for cookie in cookies])
