"""Refused connections: their counts, log lines with remedies, and exceptions.

The listener can refuse a connection, and so can the dialer, for example if another node
answers. Each end logs a refusal with its reason and remedy. At the dialer, `connect`
and `meet` raise the matching exception.
"""

from __future__ import annotations

import logging
from collections import Counter
from typing import TYPE_CHECKING, Final

from clusterkit.errors import (
    ClusterError,
    NameTaken,
    NodeDown,
    TlsRefused,
    VersionRefused,
    WrongCookie,
    WrongRing,
)
from clusterkit.structured_logging import LogThrottle, log

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.names import Address
    from clusterkit.wire.handshake import DialRefused

logger = logging.getLogger("clusterkit.net")

REMEDIES: Final = {
    "cookie": "give both ends the same cookie",
    "guessing": "look for a node with an old cookie there, or block the address",
    "ring": "give both nodes the same ring name, or do not connect them",
    "name": "give every node its own name, and dial it by that name",
    "version": "run releases with a common protocol version at both ends",
    "tls": "give both ends TLS, with certificates that are valid and of one CA",
    "incarnation": "end an older process of this name, or correct its clock",
    "given_up": "connect to the node by name, or restart one of the two",
}
"""What an operator can do, by the reason of a refusal. Other reasons need nothing."""

RELAY_OR_MIXED_TLS: Final = (
    "or a relay in between, or one end has Tls and the other TlsContexts"
)
"""What a wrong MAC can mean on a connection with TLS, besides a wrong cookie."""


class Refusals:
    """Counts what this node refuses, and logs refusals by either end.

    The first refusal of a kind is logged at once. Further ones are counted, and a line
    with their number is logged once a minute at most.

    Args:
        clock: Returns the time in seconds.

    Attributes:
        rejected: How many frames and handshakes this node has refused, by reason.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        self.rejected: Counter[str] = Counter()
        self._throttle = LogThrottle(clock)

    def __repr__(self) -> str:
        return f"<Refusals {dict(self.rejected)}>"

    def reject(self, reason: str, peer: str, address: Address | None) -> None:
        """Count and log a peer's breach of the protocol.

        Args:
            reason: The kind of breach, as `statistics` counts it.
            peer: The peer's name, or its host if it has not given a name yet.
            address: The peer's address, None if it is not known.
        """
        self.rejected[reason] += 1
        due = self._throttle.due("rejected", reason, peer)
        if due is not None:
            fields = {"peer": peer, "address": address, "reason": reason, **due}
            log(logger, logging.WARNING, "rejected", **fields)

    def by_us(
        self, peer: str, reason: str, detail: str = "", *, address: object
    ) -> None:
        """Count and log that this node refused a connection.

        Args:
            peer: The peer's name, or its host if it has not given a name.
            reason: The reason, as in the handshake's refusal.
            detail: More about the reason, "" if there is nothing more.
            address: Where the peer came from, or where it was dialled.
        """
        self.rejected[reason] += 1
        self._log("refused", peer, reason, detail, address)

    def by_peer(
        self, peer: str, reason: str, detail: str = "", *, address: object
    ) -> None:
        """Log that a peer refused a connection which this node dialled.

        Args:
            peer: The peer's name.
            reason: The reason, as in the handshake's refusal.
            detail: More about the reason, "" if there is nothing more.
            address: Where the peer was dialled.
        """
        self._log("refused by", peer, reason, detail, address)

    def _log(
        self, what: str, peer: str, reason: str, detail: str, address: object
    ) -> None:
        due = self._throttle.due(what, reason, peer)
        if due is None:
            return
        log(
            logger,
            logging.WARNING,
            "link_refused",
            peer=peer,
            reason=reason,
            type="INVALID_CHECKSUM" if reason == "cookie" else None,
            address=address,
            detail=detail or None,
            remedy=REMEDIES.get(reason),
            **due,
        )


def refusal_error(peer: str, refused: DialRefused) -> ClusterError:
    """Return the exception that `connect` raises for a listener's refusal.

    Args:
        peer: The peer's name or address, for the text.
        refused: The listener's refusal.
    """
    reason, detail = refused.reason, refused.detail
    if reason == "cookie":
        return WrongCookie(f"{peer} refused the cookie; both ends need the same one")
    if reason == "version":
        return VersionRefused(f"{peer} refused: {detail}")
    if reason == "tls":
        return TlsRefused(f"{peer} refused: {detail}")
    if refused.authentic and reason == "ring":
        return WrongRing(f"{peer} is in ring {detail!r}")
    if refused.authentic and reason == "name":
        return NameTaken(detail)
    return NodeDown(f"{peer} refused: {reason} {detail}".rstrip(), outcome="not sent")
