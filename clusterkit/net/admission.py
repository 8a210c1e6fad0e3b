"""Admission: decides whether a dialer that has proved the cookie gets a session.

The cookie itself is checked in `wire/handshake.py`.

The functions are pure. Each returns an
`Objection`, or None if it has none. `acceptor` calls them in the order of this module.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from clusterkit.errors import ProtocolError
from clusterkit.net.retry_policy import SPENT
from clusterkit.wire.handshake_messages import COUNTER_LIMIT

if TYPE_CHECKING:
    from clusterkit.net.link import Link
    from clusterkit.wire.handshake import Identity, Proved


class Objection(NamedTuple):
    """Why a dialer is refused, and the detail that is sent to it."""

    reason: str
    detail: str = ""


def ring_objection(ring: str, proved: Proved) -> Objection | None:
    """Object to a dialer of another ring; a node without a ring matches any."""
    theirs = proved.proof.ring
    if ring and theirs and ring != theirs:
        return Objection("ring", ring)
    return None


def name_objection(me: Identity, proved: Proved) -> Objection | None:
    """Object to a member that has this node's name.

    Raises:
        ProtocolError: The member gives no address. Only clients have none.
    """
    if not proved.proof.host or not proved.proof.port:
        raise ProtocolError("a member without an address")
    if proved.hello.name != me.name:
        return None
    if proved.hello.incarnation == me.incarnation:
        return Objection("name", f"{me.name} dialled its own address")
    return Objection("name", f"{me.name} is the name of both nodes; choose another")


def incarnation_objection(known: int, proved: Proved) -> Objection | None:
    """Object to a node of which a later incarnation is known."""
    if proved.hello.incarnation < known:
        return Objection("incarnation", str(known))
    return None


def link_objection(me: Identity, link: Link, proved: Proved) -> Objection | None:
    """Object to an outdated dialer, or to one whose dial loses against our own.

    The reasons, in this order:

    - `given_up`: the link to this incarnation was given up because of an offence.
    - `stale`: a newer session began after the two ends agreed on a session number.
    - `tie`: both nodes dial each other, and the dial of the lower name wins.

    Raises:
        ProtocolError: The session numbers are used up.
    """
    hello = proved.hello
    offended = link.given_up is not None and link.given_up not in SPENT
    if offended and hello.incarnation == link.conversations.incarnation:
        return Objection("given_up", link.given_up or "")
    if link.session_number >= next_session_number(hello.sessions, proved.sessions):
        return Objection("stale")
    if link.dial is not None and link.dial.challenged and me.name < hello.name:
        return Objection("tie")
    return None


def next_session_number(dialer: int, listener: int) -> int:
    """Return the number of the new session, which both ends compute alike.

    Args:
        dialer: Number of the dialer's last session, from its Hello.
        listener: Number of the listener's last session, from its Challenge.

    Raises:
        ProtocolError: The number would not fit into a greeting.
    """
    number = max(dialer, listener) + 1
    if number >= COUNTER_LIMIT:
        raise ProtocolError("the session numbers are used up")
    return number
