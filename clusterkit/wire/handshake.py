"""The handshake: authenticates both ends of a connection and derives the session keys.

The dialer sends a Hello, the listener a Challenge, the dialer a Proof, and the listener
a Welcome. Each MAC covers all bytes exchanged before it, so nobody on the way can
change any of them. The session keys are derived from the whole exchange.

The dialer proves the cookie first. So somebody who only connects to a node gets no MAC
to guess the cookie from. A dialer with the wrong cookie is refused with the reason
`cookie`, and no details.

`Dialer` and `Listener` are state machines: each has a table from (state, greeting) to a
method. The caller makes the decisions that need more than the connection, such as
whether a name is taken. So the machines report an event, and wait for `prove`,
`challenge`, `welcome` or `refuse`.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import TYPE_CHECKING, ClassVar, Final

from clusterkit.errors import ProtocolError
from clusterkit.frozen import frozen
from clusterkit.wire.frame import MAX_FRAME, FrameReader
from clusterkit.wire.handshake_messages import (
    MAX_GREETING,
    Challenge,
    Greeting,
    HandshakeRefusal,
    Hello,
    Proof,
    Role,
    SealedRefusal,
    Welcome,
    cut,
    read_greeting,
)
from clusterkit.wire.messages import PROTOCOL
from clusterkit.wire.seal import Sealer, checked_cookie, derive, stretch

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

VERSIONS: Final = (PROTOCOL, PROTOCOL)
"""The lowest and the highest protocol version that this code supports."""


@frozen(kw_only=True)
class Identity:
    """The identity that this process presents to every peer; see also `Proof`."""

    name: str
    incarnation: int
    role: Role = "member"
    pause: int = 0
    reads_rows: bool = True


@frozen(kw_only=True)
class Resume:
    """What a Proof or Welcome says about both conversations.

    `mine` is the sender's outgoing conversation, and `received` the number of the last
    record of `other`. From a dialer, `other` is the listener's conversation that the
    dialer holds. From a listener, it is the one of the dialer's two, `mine` or `fresh`,
    that the listener now holds.
    """

    mine: int
    other: int
    received: int
    fresh: int = 0


@frozen
class Challenged:
    """For the dialer: the listener has named itself. Call `prove`, or hang up."""

    name: str
    incarnation: int
    sessions: int


@frozen
class Greeted:
    """For the listener: a valid Hello has arrived. Call `challenge`."""

    hello: Hello


@frozen
class Proved:
    """For the listener: the dialer has the cookie. Call `welcome` or `refuse`."""

    hello: Hello
    proof: Proof
    sessions: int


@frozen
class Welcomed:
    """For the dialer: the listener has the cookie too. The session can begin."""

    welcome: Welcome


@frozen
class DialRefused:
    """For the dialer: the listener refuses.

    `authentic` is whether the refusal has a valid MAC. Without one, anybody on the way
    could have sent it.
    """

    reason: str
    detail: str
    authentic: bool


Event = Challenged | Greeted | Proved | Welcomed | DialRefused


class Handshake:
    """Base of both sides: the transcript, the state and the keys.

    Attributes:
        me: This process.
        state: The current state. The table of the subclass lists the greetings that may
            arrive in it.
        bound: Whether the handshake is tied to a TLS connection.
        peer_reads_rows: Whether the peer has said that it reads rows.
    """

    _table: ClassVar[dict[tuple[str, type[Greeting]], str]] = {}

    def __init__(self, me: Identity, nonce: bytes) -> None:
        self.me = me
        self.state = "start"
        self.bound = self.peer_reads_rows = False
        self._nonce = nonce
        self._reader = FrameReader(MAX_GREETING)
        self._transcript = hashlib.sha256()
        self._secret = b""
        self._trailing = b""

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.me.name} {self.state}>"

    def bind(self, channel: bytes) -> None:
        """Tie the handshake to its TLS connection, before the first greeting.

        Args:
            channel: Identifies the TLS connection, or its two certificates, at both
                ends alike. So nobody in the middle can relay the greetings. No frame
                begins with it. `b""` without TLS.
        """
        self.bound = bool(channel)
        self._transcript.update(channel)

    def receive_data(self, data: bytes) -> list[Event]:
        """Parse bytes from the peer; return the events that follow from them.

        Raises:
            ProtocolError: The bytes are not the greeting that is due, or a MAC is
                wrong.
        """
        events: list[Event] = []
        for view in self._reader.feed(data):
            frame = bytes(view)
            if self.state == "up":
                self._trailing += frame
                continue
            greeting, covered, mac = read_greeting(frame)
            handler = self._table.get((self.state, type(greeting)))
            if handler is None:
                raise ProtocolError(f"received a {greeting.kind} in state {self.state}")
            events += getattr(self, handler)(greeting, covered, mac)
        return events

    def trailing_data(self) -> bytes:
        """Return the bytes that followed the handshake: they belong to the session."""
        return self._trailing + self._reader.take_rest()

    def keys(self) -> tuple[Sealer, Sealer]:
        """Return two sealers: for dialer → listener, and for listener → dialer."""
        final = self._transcript.digest()
        return (
            Sealer(derive(self._secret, b"key d>l", final)),
            Sealer(derive(self._secret, b"key l>d", final)),
        )

    def _emit(self, greeting: Greeting, role: bytes = b"") -> bytes:
        """Add a greeting to the transcript; return its frame, including any MAC."""
        frame = greeting.to_bytes()
        self._transcript.update(frame)
        if greeting.sealed:
            mac = self._mac(role)
            self._transcript.update(mac)
            frame += mac
        return frame

    def _mac(self, role: bytes, secret: bytes | None = None) -> bytes:
        key = derive(secret or self._secret, role)
        return derive(key, self._transcript.digest())

    def _fits(self, mac: bytes, role: bytes, secret: bytes | None = None) -> bool:
        """Return, in constant time, whether a MAC is that of the transcript so far."""
        return hmac.compare_digest(self._mac(role, secret), mac)


class Dialer(Handshake):
    """The side that opened the connection.

    Args:
        me: This process.
        cookie: Must not be empty.
        nonce: 32 random bytes.
        expected: The name that the listener must have; None for any.
    """

    def __init__(
        self, me: Identity, cookie: bytes, nonce: bytes, expected: str | None = None
    ) -> None:
        super().__init__(me, nonce)
        self._secret = stretch(checked_cookie(cookie))
        self.expected = expected

    def hello(self, sessions: int = 0) -> bytes:
        """Return the Hello, the first bytes to send.

        Args:
            sessions: Number of the last session with the peer, 0 for none.
        """
        self.state = "greeting"
        return self._emit(
            Hello(
                versions=list(VERSIONS),
                role=self.me.role,
                name=self.me.name,
                incarnation=self.me.incarnation,
                sessions=sessions,
                nonce=self._nonce,
            )
        )

    def prove(
        self,
        ring: str,
        host: str,
        port: int,
        max_message: int,
        resume: Resume,
        known: int = 0,
    ) -> bytes:
        """Answer a `Challenged`: return the Proof.

        Args:
            ring: The ring this node is in; "" for none.
            host: Where it listens; "" for a client.
            port: Where it listens; 0 for a client.
            max_message: Largest record that it accepts, in bytes.
            resume: The conversations that it wants to go on with.
            known: A later incarnation of the listener than its own; 0 for none.
        """
        self.state = "proving"
        proof = Proof(
            ring=ring,
            host=host,
            port=port,
            max_message=max_message,
            mine=resume.mine,
            fresh=resume.fresh,
            yours=resume.other,
            received=resume.received,
            known=known,
            pause=self.me.pause,
            rows=int(self.me.reads_rows),
        )
        return self._emit(proof, b"dialer")

    def _on_challenge(
        self, challenge: Challenge, covered: bytes, mac: bytes
    ) -> list[Event]:
        if challenge.version != PROTOCOL:
            raise ProtocolError(
                f"the listener chose version {challenge.version}, which was not offered"
            )
        self._transcript.update(covered)
        self.state = "challenged"
        return [Challenged(challenge.name, challenge.incarnation, challenge.sessions)]

    def _on_welcome(self, welcome: Welcome, covered: bytes, mac: bytes) -> list[Event]:
        self._transcript.update(covered)
        if not self._fits(mac, b"listener"):
            raise ProtocolError("the listener does not have the cookie", "cookie")
        self._transcript.update(mac)
        self._reader.limit = MAX_FRAME  # the session checks what follows
        self.peer_reads_rows = welcome.rows == 1
        self.state = "up"
        return [Welcomed(welcome)]

    def _on_refusal(
        self, refusal: HandshakeRefusal, covered: bytes, mac: bytes
    ) -> list[Event]:
        self.state = "refused"
        return [DialRefused(refusal.reason, refusal.detail, authentic=False)]

    def _on_sealed_refusal(
        self, refusal: SealedRefusal, covered: bytes, mac: bytes
    ) -> list[Event]:
        self._transcript.update(covered)
        if not self._fits(mac, b"listener"):
            raise ProtocolError("a sealed refusal has a wrong MAC", "cookie")
        self.state = "refused"
        return [DialRefused(refusal.reason, refusal.detail, authentic=True)]

    _table: ClassVar = {
        ("greeting", Challenge): "_on_challenge",
        ("greeting", HandshakeRefusal): "_on_refusal",
        ("proving", Welcome): "_on_welcome",
        ("proving", HandshakeRefusal): "_on_refusal",
        ("proving", SealedRefusal): "_on_sealed_refusal",
    }


class Listener(Handshake):
    """The side that accepted the connection.

    Args:
        me: This process.
        cookies: All valid cookies. They are read when the Proof arrives, so a cookie
            removed during the handshake is refused.
        nonce: 32 random bytes.
        should_check: Whether to check a Proof at all; by default, each is checked.

    Attributes:
        detail: The version ranges of both sides, if `challenge` found none in common.
        cookie: The cookie that the dialer used, once its Proof was accepted.
    """

    _hello: Hello  # set when it arrives

    def __init__(
        self,
        me: Identity,
        cookies: Sequence[bytes],
        nonce: bytes,
        should_check: Callable[[Hello, Proof], bool] = lambda *_: True,
    ) -> None:
        super().__init__(me, nonce)
        self._should_check = should_check
        self.detail = ""
        self.cookie = b""
        self._cookies = cookies
        for cookie in cookies:
            checked_cookie(cookie)
        self._sessions = 0

    def challenge(self, sessions: int) -> bytes:
        """Answer a `Greeted`.

        Args:
            sessions: Number of the last session with the dialer's name.

        Returns:
            A Challenge; or a Refusal if there is no common version, and the state is
            `refused`.
        """
        lowest, highest = self._hello.versions
        version = min(highest, VERSIONS[1])
        if version < max(lowest, VERSIONS[0]):
            self.state = "refused"
            theirs = f"{_range([lowest, highest])} at {self._hello.name}"
            self.detail = cut(f"{_range(VERSIONS)} at {self.me.name}, {theirs}")
            return HandshakeRefusal(reason="version", detail=self.detail).to_bytes()
        self.state = "challenging"
        self._sessions = sessions
        return self._emit(
            Challenge(
                version=version,
                name=self.me.name,
                incarnation=self.me.incarnation,
                sessions=sessions,
                nonce=self._nonce,
            )
        )

    def welcome(
        self, ring: str, host: str, port: int, max_message: int, resume: Resume
    ) -> bytes:
        """Accept a `Proved` dialer: return the Welcome. Arguments as for `prove`."""
        self.state = "up"
        welcome = Welcome(
            ring=ring,
            host=host,
            port=port,
            max_message=max_message,
            mine=resume.mine,
            held=resume.other,
            received=resume.received,
            rows=int(self.me.reads_rows),
        )
        return self._emit(welcome, b"listener")

    def refuse(self, reason: str, detail: str = "") -> bytes:
        """Return a refusal, with a MAC if the dialer has proved the cookie."""
        proved = self.state == "proved"
        self.state = "refused"
        kind = SealedRefusal if proved else HandshakeRefusal
        return self._emit(kind(reason=reason, detail=cut(detail)), b"listener")

    def _on_hello(self, hello: Hello, covered: bytes, mac: bytes) -> list[Event]:
        self._transcript.update(covered)
        self._hello = hello
        self.state = "greeted"
        return [Greeted(hello)]

    def _on_proof(self, proof: Proof, covered: bytes, mac: bytes) -> list[Event]:
        if not self._should_check(self._hello, proof):
            raise ProtocolError(
                "the proof was not checked, after too many wrong ones", "guessing"
            )
        self._transcript.update(covered)
        for cookie in self._cookies:
            secret = stretch(cookie)
            if self._fits(mac, b"dialer", secret):
                break
        else:
            raise ProtocolError("the dialer does not have the cookie", "cookie")
        self._secret, self.cookie = secret, cookie
        self._transcript.update(mac)
        self.peer_reads_rows = proof.rows == 1
        self.state = "proved"
        return [Proved(self._hello, proof, self._sessions)]

    _table: ClassVar = {
        ("start", Hello): "_on_hello",
        ("challenging", Proof): "_on_proof",
    }


def _range(versions: Sequence[int]) -> str:
    low, high = versions
    return f"protocol {low}" if low == high else f"protocols {low} to {high}"
