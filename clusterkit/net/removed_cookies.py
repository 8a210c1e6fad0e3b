"""Ends a connection whose cookie has been removed.

The connection first stays open until none of its calls is open, for at most `drain_timeout`.
So a peer that has no other cookie still gets its answers. Then it is closed, as if the network
had broken it. A peer with a current cookie dials again and *resumes* (see `link.py`), so its
calls, casts, streams and monitors go on, however long they take.

A client resumes only if both ends have offered that; see `Peer.offer_resume`. A tool such as
`cluster-cli` makes no offer, and neither does release 0.12.0. Such a peer gets a Bye, as in a
graceful restart. A Bye fails the calls that are under way, so it waits for a pause of `QUIET`
seconds, within the same `drain_timeout`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from clusterkit.net.client_peer import ClientPeer
    from clusterkit.net.connection import Connection
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link

REASON: Final = "cookie"
"""The reason of the `LinkDown`."""

QUIET: Final = 1.0
"""Seconds without a message after which a peer that cannot resume gets its Bye."""

BYE_TIME: Final = 1.0
"""Seconds that such a peer gets to acknowledge the last messages."""


async def end_connection(
    kernel: Kernel, peer: Link | ClientPeer, connection: Connection
) -> None:
    """End a peer's connection, unless it ends by itself or its cookie is valid again."""

    def is_due() -> bool:
        # No peer could come back to a node that is about to end.
        is_ending = kernel.me.role == "member" and not kernel.is_accepting
        is_open = connection.ended is None
        return is_open and peer.cookie not in kernel.cookies and not is_ending

    if not is_due():
        return
    peer.offer_resume()
    with trio.move_on_after(kernel.config.drain_timeout):
        while is_due() and not _loses_nothing(peer, connection):  # noqa: ASYNC110 - an event would cost each call
            await trio.sleep(kernel.config.ack_delay)
    if not is_due():
        return
    if not peer.resumes:
        with trio.move_on_after(BYE_TIME):
            await peer.say_bye(REASON)
    connection.detach(REASON)


def _loses_nothing(peer: Link | ClientPeer, connection: Connection) -> bool:
    """Return whether the connection can end now, even if the peer never comes back."""
    has_calls = (
        len(peer.open_calls) > peer.served_streams or peer.dependents > peer.standing
    )
    has_unsent = len(peer.outbox) > 0 or peer.conversations.outgoing.unacked > 0
    is_quiet = trio.current_time() - connection.session.active >= QUIET
    return not (has_calls or has_unsent) and (peer.resumes or is_quiet)
