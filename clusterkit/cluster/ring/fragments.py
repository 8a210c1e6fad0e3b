"""Sends the ring's gossip, and splits messages that are too long for a peer.

Gossip travels as casts to the ring's actor. A message that is longer than the peer's
`max_message` is split into fragments, one cast each, and joined before it is read. It
is not split by entries, because half of a ring's state must not move a node into a
ring. So a message arrives as a whole or not at all, and gossip repeats what is lost.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from clusterkit.cluster.reserved_names import RING
from clusterkit.errors import EncodeError, MessageTooLarge, ProtocolError
from clusterkit.structured_logging import log
from clusterkit.values.packed.headers import array_header
from clusterkit.wire import messages as m
from clusterkit.wire.codec import Codec

if TYPE_CHECKING:
    from collections import Counter

    from clusterkit.core.ring.membership import Membership
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link

logger = logging.getLogger("clusterkit.cluster")

MAX_BYTES: Final = 16 * 1024 * 1024
"""Longest gossip message. All entries of a full ring, each as long as possible, take 9
MiB. It also bounds the fragments that one peer can have stored here."""

MAX_BEGUN: Final = 4 * MAX_BYTES
"""Bytes of incomplete messages to store, for all peers together. Beyond this limit the
oldest message is dropped; gossip repeats it."""

MAX_SPEAKERS: Final = 1024
"""Peers with an incomplete message stored here, at most."""

PART_ROOM: Final = 64
"""Bytes of a fragment besides its piece of the message: the names of actor and event,
three integers and the headers. They take at most 47."""

MAX_PARTS: Final = 4_096
"""Fragments of one message, at most: half of the mailbox length at which the receiver
slows senders down."""


class RingSender:
    """Sends gossip messages to other nodes.

    Args:
        membership: Has the addresses of members that the kernel does not know.
        dropped: Counts the messages that could not be encoded, as `unsent`.
    """

    def __init__(
        self, kernel: Kernel, membership: Membership, dropped: Counter[str]
    ) -> None:
        self._kernel = kernel
        self._membership = membership
        self._dropped = dropped
        self._codec = Codec(MAX_BYTES)
        self._fragmented = 0
        self._failing: set[tuple[str, type]] = set()

    def __repr__(self) -> str:
        return f"<RingSender {self._fragmented} sent in parts>"

    def send(
        self, ring: str, to: str, message: tuple[Any, ...], *, dial: bool = False
    ) -> bool:
        """Send a message to a node, unless the node is down.

        A message to a node that is down is dropped, since it would only fill the
        outbox, and gossip repeats it. A message that cannot be encoded is counted, and
        logged once for each peer.

        Args:
            ring: The name of the ring that the message is about.
            to: The receiver's name.
            message: The message of a `Send` or `HandOver` effect.
            dial: Whether to open a link to a node that is not a member. Otherwise such a
                node gets the message only over an existing link.

        Returns:
            Whether the message was queued.
        """
        link = self._link(to, dial=dial)
        if link is None or link.down or link.full or link.given_up is not None:
            return False
        try:
            casts = self._casts(link, ring, message)
        except (EncodeError, MessageTooLarge) as error:
            self._dropped["unsent"] += 1
            if (to, type(error)) not in self._failing:
                self._failing.add((to, type(error)))
                log(logger, logging.ERROR, "gossip_not_sent", peer=to, error=error)
            return False
        for data in casts:
            link.post(data, m.CAST, RING)
        link.wake()
        return True

    def _casts(self, link: Link, ring: str, message: tuple[Any, ...]) -> list[bytes]:
        """Return the encoded casts that carry a message.

        Raises:
            EncodeError: A value in the message cannot be encoded.
            MessageTooLarge: The message is over `MAX_BYTES`, or needs more than
                `MAX_PARTS` fragments.
        """
        limit = min(link.max_message, self._kernel.codec.max_message)
        whole = self._codec.encode(_cast("gossip", [ring, list(message)]))
        if len(whole) <= limit:
            return [whole]
        size = max(1, limit - PART_ROOM)
        if len(whole) > size * MAX_PARTS:
            raise MessageTooLarge(
                f"{len(whole)} bytes of gossip do not fit into {MAX_PARTS} messages "
                f"of {limit}; give all nodes a larger max_message"
            )
        self._fragmented += 1
        pieces = [whole[at : at + size] for at in range(0, len(whole), size)]
        return [
            self._codec.encode(_cast("part", [self._fragmented, i, len(pieces), piece]))
            for i, piece in enumerate(pieces)
        ]

    def _link(self, name: str, *, dial: bool) -> Link | None:
        """Return the link to a node, None if there is none and none may be opened."""
        if not (dial or name in self._kernel.peers or self._membership.is_member(name)):
            return None
        if name not in self._kernel.peers and self._kernel.address_of(name) is None:
            node = self._membership.find(name)
            if node is None:
                return None
            self._kernel.set_address(node)
        return self._kernel.link_to(name)


class Fragments:
    """Incomplete messages from other nodes, one for each peer."""

    def __init__(self) -> None:
        self._codec = Codec(MAX_BYTES)
        self._partial: dict[str, _PartialMessage] = {}
        self._bytes = 0

    def __repr__(self) -> str:
        return f"<Fragments from {len(self._partial)} peers>"

    def forget(self, peer: str) -> None:
        """Drop a peer's incomplete message: it has sent another message since."""
        self._discard(peer)

    def add(
        self, peer: str, number: object, index: object, count: object, piece: object
    ) -> tuple[Any, Any] | None:
        """Add a fragment. A peer's fragments arrive in order, as all its casts do.

        Args:
            peer: The node that sent it.
            number: The sender's number for the message.
            index: The fragment's index, from 0.
            count: The number of fragments.
            piece: Bytes of the message.

        Returns:
            The ring's name and the message after the last fragment, else None.

        Raises:
            ValueError: The fragment does not follow the one before, or the fragments do
                not form a gossip message.
        """
        partial = self._discard(peer)
        if {type(number), type(index), type(count)} != {int}:
            raise ValueError("the numbers of a fragment must be integers")
        if index == 0:
            partial = _PartialMessage(number, count, bytearray())
        if partial is None or (number, count, index) != (
            *partial[:2],
            partial.received,
        ):
            raise ValueError("a fragment is missing before this one")
        if not isinstance(piece, bytes) or len(partial.data) + len(piece) > MAX_BYTES:
            raise ValueError(f"fragments must be up to {MAX_BYTES} bytes together")
        partial.data.extend(piece)
        if partial.received + 1 == count:
            return self._read(partial.data)
        self._keep(peer, partial._replace(received=partial.received + 1))
        return None

    def _discard(self, peer: str) -> _PartialMessage | None:
        """Remove a peer's incomplete message and return it."""
        partial = self._partial.pop(peer, None)
        if partial is not None:
            self._bytes -= len(partial.data)
        return partial

    def _keep(self, peer: str, partial: _PartialMessage) -> None:
        """Store a peer's incomplete message; if there are too many, drop the oldest."""
        self._bytes += len(partial.data)
        self._partial[peer] = partial
        while len(self._partial) > MAX_SPEAKERS or (
            self._bytes > MAX_BEGUN and len(self._partial) > 1
        ):
            self._discard(next(iter(self._partial)))

    def _read(self, data: bytearray) -> tuple[Any, Any]:
        try:
            (record,) = self._codec.decode(array_header(1) + data)
            ring, message = record[m.ARGS]
        except (ProtocolError, ValueError, TypeError, LookupError) as error:
            raise ValueError(f"the fragments are not gossip: {error}") from error
        return ring, message


class _PartialMessage(NamedTuple):
    """A message whose first fragments have arrived."""

    number: object
    parts: object
    data: bytearray
    received: int = 0


def _cast(event: str, args: list[Any]) -> list[Any]:
    return [m.CAST, RING, event, args, None]
