"""Runs the handshakes of `wire.handshake` on a stream.

`wire.handshake` computes the greetings without I/O. The functions here send and receive
them, for dialers and listeners alike.

The first byte shows whether a peer sends TLS. A TLS record begins with a byte from 20 to
23. An unencrypted frame begins with 0: until a peer is authenticated its frames have at
most 1 KiB, so the first byte of their length is 0. If only one end uses TLS, the mismatch
is reported to the peer and in the log, and neither end waits for the handshake timeout.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

from clusterkit.errors import ProtocolError
from clusterkit.net.transport import StreamBroken, always
from clusterkit.wire.handshake import DialRefused
from clusterkit.wire.handshake_messages import HandshakeRefusal
from clusterkit.wire.session import Limits, Session

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.config import Config
    from clusterkit.net.transport import ByteStream
    from clusterkit.wire.codec import Codec
    from clusterkit.wire.handshake import Dialer, Event, Handshake
    from clusterkit.wire.resume import Conversations

E = TypeVar("E")

MAX_PAUSE: Final = 60
"""Longest silence that a client can ask for, in seconds. For so long a client whose machine
is lost keeps its calls, streams and subscriptions open."""

PING_JITTER: Final = 0.05
"""Largest share by which a link shortens the time between its Pings."""

_RECORDS: Final = frozenset(range(20, 24))
_FRAME: Final = 0


async def secure(
    stream: ByteStream, handshake: Handshake, allowed: Callable[[], bool] = always
) -> None:
    """Encrypt a stream if its transport uses TLS, and bind the handshake to it.

    Args:
        stream: A new connection.
        handshake: A new handshake.
        allowed: As for `ByteStream.secure`.

    Raises:
        StreamBroken: The connection is gone.
        ProtocolError: The TLS handshake failed (`reason="tls"`).
    """
    handshake.bind(await stream.secure(allowed))


async def send_all(stream: ByteStream, data: bytes) -> None:
    """Send all of `data`.

    Raises:
        StreamBroken: The connection is gone.
    """
    view = memoryview(data)
    while view:
        view = view[stream.send_nowait(view) :]
        if view:
            await stream.wait_writable()


async def next_event(stream: ByteStream, handshake: Handshake) -> Event:
    """Receive the peer's next greeting; return the handshake's event for it.

    Raises:
        StreamBroken: The connection ended first.
        ProtocolError: The peer broke the protocol of the handshake.
    """
    nothing_received = handshake.state in ("start", "greeting")
    while True:
        data = await stream.receive()
        if not data:
            raise StreamBroken("closed during the handshake")
        if nothing_received:
            refuse_tls(stream, data, answer=handshake.state == "start")
            nothing_received = False
        events = handshake.receive_data(data)
        if len(events) > 1:
            raise ProtocolError("two greetings at once")
        if events:
            return events[0]


def expect(event: Event, kind: type[E]) -> E:
    """Return `event` if it is a `kind`.

    Raises:
        ProtocolError: It is an event of another kind.
    """
    if isinstance(event, kind):
        return event
    raise ProtocolError(f"{type(event).__name__} came instead of {kind.__name__}")


async def ask(
    stream: ByteStream, dialer: Dialer, greeting: bytes, expected: type[E]
) -> E | DialRefused:
    """Send a greeting of the dialer; return the listener's answer.

    Args:
        stream: The connection.
        dialer: The handshake.
        greeting: The encoded greeting.
        expected: The event of a positive answer.

    Raises:
        StreamBroken: The connection ended first.
        ProtocolError: The answer is neither `expected` nor a refusal.
    """
    await send_all(stream, greeting)
    event = await next_event(stream, dialer)
    return event if isinstance(event, DialRefused) else expect(event, expected)


def open_session(
    handshake: Handshake,
    conversations: Conversations,
    codec: Codec,
    config: Config,
    now: float,
    *,
    dialer: bool,
    pause: int = 0,
) -> Session:
    """Return the session for a finished handshake.

    Args:
        handshake: Has the session keys.
        conversations: Both conversations with the peer.
        codec: Encodes and decodes records.
        config: Has the limits and timeouts.
        now: The current time, by trio's clock.
        dialer: Whether this end has dialled.
        pause: Seconds of silence that the peer, a client, has asked for.
    """
    to_listener, to_dialer = handshake.keys()
    if dialer:
        ping_after = _dialer_ping_after(config, conversations.outgoing.id)
    else:
        ping_after = _listener_ping_after(config)
    return Session(
        conversations,
        codec,
        (to_listener, to_dialer) if dialer else (to_dialer, to_listener),
        Limits(
            max_message=config.max_message,
            window_bytes=config.window_bytes,
            window_records=config.window_records,
            ack_delay=config.ack_delay,
            ack_bytes=config.ack_bytes,
            ping_after=ping_after,
            dead_after=max(config.dead_after, min(pause, MAX_PAUSE)),
            frame_timeout=config.frame_timeout,
        ),
        now,
        speaks_first=dialer,
        peer_reads_rows=handshake.peer_reads_rows,
    )


def _dialer_ping_after(config: Config, conversation: int) -> float:
    """Return the seconds between the dialer's Pings: a little less than `ping_after`.

    Links that came up together would otherwise ping in step for ever. At an outage all
    their peers would be silent at once, before the node doubts its own health.

    Args:
        config: Has `ping_after`.
        conversation: The link's random id of 64 bits.
    """
    return config.ping_after * (1 - PING_JITTER * conversation / 2**64)


def _listener_ping_after(config: Config) -> float:
    """Return the seconds of silence after which the listener's end sends a Ping.

    Normally the dialer's Pings and their answers keep both ends informed. The listener
    only sends one when these are missing, but early enough to receive an answer before
    `dead_after`.
    """
    halfway = (config.ping_after + config.dead_after) / 2
    return min(2 * config.ping_after, halfway)


def refuse_tls(stream: ByteStream, data: bytes, *, answer: bool) -> None:
    """Refuse a peer that sends TLS to an end without TLS.

    Args:
        stream: The connection.
        data: The first bytes that the peer sent.
        answer: Whether to send the peer a `HandshakeRefusal`. A listener can; a dialer cannot,
            since a listener expects no refusal.

    Raises:
        ProtocolError: `data` begins like TLS (`reason="tls"`).
    """
    if data[0] in _RECORDS:
        _refuse(stream, "its links have no TLS", answer=answer)
        raise ProtocolError("it speaks TLS, this end does not", "tls")


def refuse_clear(stream: ByteStream, data: bytes, *, answer: bool) -> None:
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


def _refuse(stream: ByteStream, why: str, *, answer: bool) -> None:
    if answer:
        with suppress(StreamBroken):  # the peer has closed the connection already
            stream.send_nowait(HandshakeRefusal(reason="tls", detail=why).to_bytes())
