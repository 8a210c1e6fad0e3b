"""Detects by its first byte whether a peer sends TLS or unencrypted frames.

A TLS record begins with a byte from 20 to 23. An unencrypted frame begins with 0: until
a peer is authenticated its frames have at most 1 KiB, so the first byte of their length
is 0. If one end uses TLS and the other does not, the mismatch is reported to the peer
and in the log, and neither end waits for the handshake timeout.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ProtocolError
from clusterkit.net.transport import StreamBroken
from clusterkit.wire.handshake_messages import Refusal

if TYPE_CHECKING:
    from clusterkit.net.transport import Stream

_RECORDS: Final = frozenset(range(20, 24))
_FRAME: Final = 0


def refuse_tls(stream: Stream, data: bytes, *, answer: bool) -> None:
    """Refuse a peer that sends TLS to an end without TLS.

    Args:
        stream: The connection.
        data: The first bytes that the peer sent.
        answer: Whether to send the peer a `Refusal`. A listener can; a dialer cannot,
            since a listener expects no refusal.

    Raises:
        ProtocolError: `data` begins like TLS (`reason="tls"`).
    """
    if data[0] in _RECORDS:
        _refuse(stream, "its links have no TLS", answer=answer)
        raise ProtocolError("it speaks TLS, this end does not", "tls")


def refuse_clear(stream: Stream, data: bytes, *, answer: bool) -> None:
    """Refuse a peer that sends unencrypted frames to an end with TLS.

    Args:
        stream: The connection below TLS.
        data: The first bytes that the peer sent.
        answer: As for `refuse_tls`.

    Raises:
        ProtocolError: `data` begins like a frame (`reason="tls"`).
    """
    if data[0] == _FRAME:
        _refuse(stream, "its links need TLS", answer=answer)
        raise ProtocolError("it does not speak TLS, this end does", "tls")


def _refuse(stream: Stream, why: str, *, answer: bool) -> None:
    if answer:
        with suppress(StreamBroken):  # the peer has closed the connection already
            stream.send_nowait(Refusal(reason="tls", detail=why).to_bytes())
