"""Ends a connection whose cookie has been removed.

The connection first stays open until the calls that were open at the removal are answered, and
this end waits for no answer, for at most `drain_timeout`. So a peer that has no other cookie
still gets its answers. Then the connection is closed, as if the network had broken it.
A peer with a current cookie dials again and *resumes* (see `link.py`), so its
calls, casts, streams and monitors go on, however long they take.

A client resumes only if both ends have offered that; see `Peer.offer_resume`. A tool such as
`cluster-cli` makes no offer. Such a peer gets a Bye, as in a graceful restart. A Bye fails the
calls that are under way, so it waits for a pause of `QUIET` seconds, within the same
`drain_timeout`. A peer that has not read the offer gets no Bye, because it may be a client whose
loop is blocked, and which resumes later.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from clusterkit.wire.messages import CALL, CALL_ID, KIND

if TYPE_CHECKING:
    from clusterkit.net.client_peer import ClientPeer
    from clusterkit.net.connection import Connection
    from clusterkit.net.kernel import Kernel
    from clusterkit.net.link import Link

REASON: Final = "cookie"
"""The reason of the `LinkDown`."""

QUIET: Final = 1.0
"""Seconds without a message after which a peer that cannot resume gets its Bye."""

PACE: Final = 0.01
"""Seconds between the turns of two peers that resume; less if `drain_timeout` is too short for
that. If all dialled at once, they would push each other out of the `handshake_slots`."""

OVERTIME: Final = 0.9
"""Seconds after `drain_timeout` in which the busy peers that resume take their turns, and the
others acknowledge the last messages."""


def end_connections(kernel: Kernel) -> None:
    """Begin to end the connections whose cookies the kernel no longer has."""
    due = [
        (peer, peer.connection)
        for peer in kernel.all_peers()
        if peer.connection is not None and peer.cookie not in kernel.cookies
    ]
    timeout = kernel.config.drain_timeout
    for place, (peer, connection) in enumerate(due):
        earliest = place * min(PACE, timeout / len(due))
        latest = timeout + place * min(PACE, OVERTIME / len(due))
        kernel.spawn(_end_connection, kernel, peer, connection, (earliest, latest))


async def _end_connection(
    kernel: Kernel,
    peer: Link | ClientPeer,
    connection: Connection,
    turn: tuple[float, float],
) -> None:
    """End a peer's connection, unless it ends by itself or its cookie is valid again.

    `turn` has the seconds after which a peer that resumes loses it, at the earliest and latest.
    """

    def is_due() -> bool:
        # No peer could come back to a node that is about to end.
        is_ending = kernel.me.role == "member" and not kernel.is_accepting
        is_open = connection.ended is None
        return is_open and peer.cookie not in kernel.cookies and not is_ending

    def must_wait() -> bool:
        earliest, latest = turn if peer.resumes else (0.0, kernel.config.drain_timeout)
        waited = trio.current_time() - began
        is_needed = not earlier.are_answered() or peer.dependents > peer.standing
        may_end = peer.resumes or _is_quiet(peer, connection)
        return waited < latest and (waited < earliest or is_needed or not may_end)

    if not is_due():
        return
    began, outgoing = trio.current_time(), peer.conversations.outgoing
    earlier = _EarlierCalls(peer)
    peer.offer_resume()
    offer_number = outgoing.sent + len(peer.outbox.control)
    while is_due() and must_wait():  # noqa: ASYNC110 - an event would cost each call
        await trio.sleep(kernel.config.ack_delay)
    with trio.move_on_after(OVERTIME):
        while is_due() and not peer.resumes and outgoing.acked < offer_number:  # noqa: ASYNC110
            await trio.sleep(kernel.config.ack_delay)
        if not is_due():
            return
        if not peer.resumes:
            await peer.say_bye(REASON)
    connection.detach(REASON)


class _EarlierCalls:
    """The calls that a peer had open at the removal. Its later calls delay nothing."""

    def __init__(self, peer: Link | ClientPeer) -> None:
        self._peer = peer
        self._open = [call for call in peer.open_calls.values() if call[KIND] == CALL]
        self._last_answer = 0  # the highest number that one of their answers may have
        self._has_queued = True

    def are_answered(self) -> bool:
        """Return whether the peer has acknowledged all their answers."""
        peer, outgoing = self._peer, self._peer.conversations.outgoing
        if self._has_queued:
            self._open = [c for c in self._open if peer.open_calls.get(c[CALL_ID]) is c]
            self._has_queued = bool(self._open) or len(peer.outbox) > 0
            self._last_answer = outgoing.sent
        return not self._has_queued and outgoing.acked >= self._last_answer


def _is_quiet(peer: Link | ClientPeer, connection: Connection) -> bool:
    has_calls = len(peer.open_calls) > peer.served_streams
    return not has_calls and trio.current_time() - connection.session.active >= QUIET
