"""Name and credentials of one node in a cluster over HTTP."""

from __future__ import annotations

from typing import TYPE_CHECKING

from clusterkit.httpcluster.transport import MAX_GOSSIP
from clusterkit.wire.codec import Codec
from clusterkit.wire.http_message import MAX_HEAD, HttpKeys
from clusterkit.wire.seal import stretch

if TYPE_CHECKING:
    from collections.abc import Sequence


class Identity:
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
        return f"<Identity {self.name} of {self.ring}>"

    def use_cookies(self, cookies: Sequence[bytes]) -> None:
        """Replace the cookies."""
        self.cookies = list(cookies)
        self.keys = HttpKeys([stretch(cookie) for cookie in cookies])
