"""Messages between nodes over HTTP: requests, answers, and their signatures.

    4 bytes   "ckh", then the version, 1
    1 byte    kind: 0 request, 1 answer, 2 statement
    request:    16 bytes life, u64 time in ms, 16 bytes nonce, three texts (ring,
                sender, receiver: a length byte and ASCII each), the body
    answer:     16 bytes nonce of the request, u64 time, the body
    statement:  16 bytes nonce of the request, u64 time, 16 bytes life, one text
                (name), then the URL in ASCII
    32 bytes  HMAC-SHA256 over everything before

*Life* identifies the receiver's process, and *time* is the receiver's clock. The sender
fills in what it last learned of both. So the two clocks need not agree, and a request
recorded for one process is useless after a restart. RFC 7616 (HTTP Digest) uses a
server nonce for this.

If the sender has them wrong, the receiver replies with a *statement*: its name, life,
time and URL. Requests and replies are signed with different keys, so neither can pass
for the other. Both keys are derived from the stretched cookie. `http_verifier` decides
which requests to accept.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.names import MAX_NAME, check_name
from clusterkit.wire.seal import TAG_BYTES, Sealer, derive

if TYPE_CHECKING:
    from collections.abc import Sequence

LIFE_BYTES: Final = 16
"""Length of a life: random bytes that identify a process."""

NONCE_BYTES: Final = 16
"""Length of a request's nonce, which is random."""

MAX_TIME: Final = 2**62
"""Latest time that a reply may contain, in milliseconds. The next request's time is
computed from it, and must fit into its field."""

_HEAD: Final = b"ckh\x01"
_REQUEST, _ANSWER, _STATEMENT = (_HEAD + bytes([kind]) for kind in range(3))
_ASKED = struct.Struct(f">{LIFE_BYTES}sQ{NONCE_BYTES}s")
_ANSWERED = struct.Struct(f">{NONCE_BYTES}sQ")
_STATED = struct.Struct(f">{NONCE_BYTES}sQ{LIFE_BYTES}s")

MAX_HEAD: Final = len(_REQUEST) + _ASKED.size + 3 * (1 + MAX_NAME) + TAG_BYTES
"""Bytes of the longest request or answer without its body."""


@frozen
class PeerRequest:
    """A request of one node to another."""

    ring: str
    """The cluster that both nodes belong to."""

    sender: str
    """The sender's name."""

    receiver: str
    """The receiver's name; "" asks for a statement, as the sender does not know it
    yet."""

    life: bytes
    """The receiver's life, as the sender last learned it."""

    time_ms: int
    """The receiver's clock now, as the sender computes it."""

    nonce: bytes
    """Random bytes, different in every request."""

    body: bytes
    """The encoded request."""


@frozen
class PeerAnswer:
    """The reply to an accepted request."""

    nonce: bytes
    """The nonce of the request."""

    time_ms: int
    """The replying node's clock."""

    body: bytes
    """The encoded result."""


@frozen
class PeerStatement:
    """The reply to a request with a wrong receiver, life or time: the right ones."""

    nonce: bytes
    """The nonce of the request."""

    time_ms: int
    """The replying node's clock."""

    life: bytes
    """The replying node's life."""

    name: str
    """The replying node's name."""

    url: str
    """The URL at which the node says it is reached. The caller must check it."""


Reply: TypeAlias = PeerAnswer | PeerStatement


class HttpKeys:
    """Signs and authenticates requests and replies.

    Each cookie gives one key for requests and one for replies.

    Args:
        secrets: The stretched cookies. The first one signs requests; a request signed
            with any of them is authentic.
    """

    def __init__(self, secrets: Sequence[bytes]) -> None:
        self._asking = [Sealer(derive(secret, b"http request")) for secret in secrets]
        self._answering = [Sealer(derive(secret, b"http answer")) for secret in secrets]

    def __repr__(self) -> str:
        return f"<HttpKeys {len(self._asking)}>"

    def seal(self, request: PeerRequest) -> bytes:
        """Return the signed bytes of a request."""
        fixed = _ASKED.pack(request.life, request.time_ms, request.nonce)
        names = (request.ring, request.sender, request.receiver)
        texts = b"".join(map(_text, names))
        return _signed(_REQUEST + fixed + texts + request.body, self._asking[0])

    def open(self, data: bytes) -> tuple[bytes, int] | None:
        """Return the signed part and the index of its key, or None if no key fits."""
        return _opened(data, self._asking)

    def seal_reply(self, reply: Reply, key: int) -> bytes:
        """Return the signed bytes of a reply.

        Args:
            reply: The answer or statement.
            key: Index of the key that signed the request. The sender may have only this
                one of our cookies.
        """
        if isinstance(reply, PeerStatement):
            fixed = _STATED.pack(reply.nonce, reply.time_ms, reply.life)
            data = _STATEMENT + fixed + _text(reply.name) + reply.url.encode("ascii")
        else:
            data = _ANSWER + _ANSWERED.pack(reply.nonce, reply.time_ms) + reply.body
        return _signed(data, self._answering[key])

    def open_reply(self, data: bytes, nonce: bytes) -> Reply | None:
        """Return the reply to a request.

        Args:
            data: The bytes received.
            nonce: The request's nonce.

        Returns:
            None if no key fits, or if the reply belongs to another request.

        Raises:
            ConfigError: The reply is authentic, but malformed.
        """
        opened = _opened(data, self._answering)
        if opened is None:
            return None
        reply = _read_reply(opened[0])
        return reply if reply.nonce == nonce else None


def read_request(data: bytes) -> PeerRequest:
    """Parse a request whose signature `HttpKeys.open` has checked.

    Raises:
        ConfigError: The request is malformed.
    """
    fixed, rest = _fixed(_ASKED, _REQUEST, data)
    life, time_ms, nonce = fixed
    ring, rest = _read_text(rest)
    sender, rest = _read_text(rest)
    receiver, body = _read_text(rest)
    if receiver:
        check_name(receiver)
    return PeerRequest(
        check_name(ring), check_name(sender), receiver, life, time_ms, nonce, body
    )


def _read_reply(data: bytes) -> Reply:
    if data.startswith(_STATEMENT):
        (nonce, time_ms, life), rest = _fixed(_STATED, _STATEMENT, data)
        name, url = _read_text(rest)
        name, time_ms = check_name(name), _check_time(time_ms)
        return PeerStatement(nonce, time_ms, life, name, _ascii(url))
    (nonce, time_ms), body = _fixed(_ANSWERED, _ANSWER, data)
    return PeerAnswer(nonce, _check_time(time_ms), body)


def _check_time(time_ms: int) -> int:
    if time_ms > MAX_TIME:
        raise ConfigError(f"the time {time_ms} ms is above 2**62")
    return time_ms


def _signed(data: bytes, sealer: Sealer) -> bytes:
    return data + sealer.tag(data)


def _opened(data: bytes, sealers: Sequence[Sealer]) -> tuple[bytes, int] | None:
    signed, tag = data[:-TAG_BYTES], data[-TAG_BYTES:]
    # Try every key, so that the time taken does not reveal which one fits.
    fits = [sealer.verify(signed, tag) for sealer in sealers]
    return (signed, fits.index(True)) if any(fits) else None


def _fixed(
    layout: struct.Struct, head: bytes, data: bytes
) -> tuple[tuple[Any, ...], bytes]:
    if not data.startswith(head) or len(data) < len(head) + layout.size:
        raise ConfigError("the message is of another version or kind, or too short")
    end = len(head) + layout.size
    return layout.unpack_from(data, len(head)), data[end:]


def _text(text: str) -> bytes:
    data = text.encode("ascii")
    return bytes([len(data)]) + data


def _read_text(data: bytes) -> tuple[str, bytes]:
    end = 1 + data[0] if data else 1
    if len(data) < end:
        raise ConfigError("the message ends in the middle of a text")
    return _ascii(data[1:end]), data[end:]


def _ascii(data: bytes) -> str:
    try:
        return data.decode("ascii")
    except UnicodeDecodeError as error:
        raise ConfigError(f"a name or URL is not ASCII: {error}") from error
