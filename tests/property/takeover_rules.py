"""The rules of the takeover model, and the messages that its two ends exchange.

A takeover replaces a broken connection between two nodes by a new one. Each rule of the
protocol can be switched off in `Rules`, so that a test shows what it is for. B1 to B12
are the sections of the design: B1 counters and record numbers, B4 resuming, B5 the
order of a takeover, B6 ties, B11 times, B12 what is guaranteed.
docs/internals/wire-protocol.md describes the protocol.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

WINDOW = 4
"""Records that may be sent without an ack before the writer stops (B1). It is small, so
that schedules reach it."""


@dataclass(frozen=True)
class Rules:
    """The protocol has all of these rules."""

    fresh: bool = True
    """B4: If the listener does not have the dialer's conversation, the dialer continues
    under `fresh`, a new id made for this Proof. Off: the listener starts the old
    conversation from 0, and a listener that lost its state looks like one that has
    received nothing."""

    calls_end_with_conversation: bool = True
    """B4: If the peer has a new conversation, it has lost the replies that it had to
    send in the old one. So every call that was sent fails, whether or not it was
    acked."""

    replies_end_with_caller: bool = True
    """B4: A reply goes only to the incarnation that made the call. That is checked when
    a session starts, and again when a handler finishes later."""

    detach_first: bool = True
    """B5, step 3, and for the dialer before its Proof: an old session delivers nothing
    more once it is detached from the Link. Off: its reader still delivers what it has
    received."""

    wait_for_first_frame: bool = True
    """B5, step 6: The listener numbers no record before the dialer's first frame, since
    only that frame shows that Welcome has arrived."""

    first_frame_at_once: bool = True
    """B5, step 6: The dialer sends its first frame at once, even if it is empty."""

    sessions: bool = True
    """B5: Takeovers are numbered, and the Proof of an older one is refused as
    `stale`."""

    sessions_outlive_links: bool = True
    """B5: The number belongs to the process and the peer's name. Off: a Link that is
    given up and made again within a process starts at 0."""

    incarnations: bool = True
    """B5: The Proof of a lower incarnation than the known one is refused as `stale`."""

    tie: bool = True
    """B6: If both nodes dial at once, the connection of the lower name is kept."""

    tie_needs_challenge: bool = True
    """B6: That node refuses the other connection only if its own dial has received a
    Challenge. Off: it refuses as long as it has no session."""

    accept_closes_dial: bool = True
    """B6: A node that accepts a connection closes its own dial, in any state."""


class ProtocolError(Exception):
    """The peer sent something impossible. With all rules on, this never happens."""


class Message(NamedTuple):
    """What actors send. It is called a *record* once it has a number."""

    id: int
    kind: str
    """`cast`, `call` or `reply`."""
    call: int = 0
    """In a reply: the id of the call."""
    caller: int = 0
    """In a reply: the incarnation that made the call. It is known here and never
    sent."""


class Hello(NamedTuple):
    """From the dialer: its name, its incarnation, its last session with the peer."""

    name: str
    incarnation: int
    sessions: int


class Challenge(NamedTuple):
    """From the listener: the same about itself. Nothing is proved or changed yet."""

    incarnation: int
    sessions: int


class Proof(NamedTuple):
    """From the dialer: its conversation, and what it has received.

    `mine` is its conversation, and `fresh` the one to use if the listener does not have
    `mine`. It has received the listener's conversation `held` (0: none) up to
    `received`.
    """

    mine: int
    fresh: int
    held: int
    received: int


class Welcome(NamedTuple):
    """From the listener: its conversation, and what it has received.

    `mine` is its conversation. It has received `held`, one of the two conversations
    that the dialer offered, up to `received`.
    """

    mine: int
    held: int
    received: int


class Refused(NamedTuple):
    """From the listener, instead of Welcome. The reason is `stale` or `tie`."""

    reason: str


class Frame(NamedTuple):
    """A cumulative ack, and the next records in order, if there are any.

    Frames do not contain record numbers: both ends continue counting from the numbers
    in Proof and Welcome (B1). That is why these two have to be right.
    """

    ack: int
    records: tuple[Message, ...]


class Fin(NamedTuple):
    """The end of the pipe: the other side has closed, or the cut was noticed."""
