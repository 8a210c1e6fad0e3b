"""Client connection: connects a tool such as `cluster-cli` to one node.

A client has no listener, and its session is never resumed. When the connection ends,
the node cancels the client's calls.
"""

from __future__ import annotations

from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.errors import (
    NodeDown,
    ProtocolError,
    TlsRefused,
    WrongCookie,
    WrongNode,
)
from clusterkit.net.connection import Connection
from clusterkit.net.handshake_io import ask, open_session, secure
from clusterkit.net.peer import Peer
from clusterkit.net.refusal import refusal_error
from clusterkit.net.transport import StreamBroken
from clusterkit.wire.handshake import (
    Challenged,
    Dialer,
    DialRefused,
    Identity,
    Welcomed,
)
from clusterkit.wire.handshake_messages import NONCE_BYTES

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
    from random import Random

    from clusterkit.config import Config
    from clusterkit.names import Address
    from clusterkit.net.transport import ByteStream, Connector, Transport
    from clusterkit.wire.codec import Codec
    from clusterkit.wire.messages import Record
    from clusterkit.wire.session import Session

    Outcome = tuple[ByteStream, "ServingNode", Session] | DialRefused

THROTTLED_DIALS: Final = 50
"""Dials that a patient tool repeats. A throttle checks one in four, so it skips all of
them less than once in a million times."""

THROTTLED_PAUSE: Final = 0.03
"""Seconds between those dials."""


class _ClosedInTls(StreamBroken):
    """The connection ended in the TLS handshake, as it does at a throttled address."""


class ServingNode(Peer):
    """The node that a tool is connected to.

    Args:
        client: The identity with which this tool is connected.

    Attributes:
        client: As given.
        ring: The name of the node's ring, "" without one.
        lost: Why the connection has ended, None before that.
        ended: An event that is set when the connection has ended.
    """

    def __init__(self, name: str, config: Config, client: Identity) -> None:
        super().__init__(name, config)
        self.client = client
        self.ring = ""
        self.lost: str | None = None
        self.ended = trio.Event()


async def look_up(transport: Transport, address: Address) -> None:
    """Look up the host of an address, before the time limit for connecting begins.

    Raises:
        NodeDown: The name cannot be resolved.
    """
    try:
        await transport.look_up(address)
    except StreamBroken as error:
        raise NodeDown(str(error), outcome="not sent") from error


@asynccontextmanager
async def connect_as_client(
    address: Address,
    cookies: Sequence[bytes],
    transport: Connector,
    codec: Codec,
    config: Config,
    rng: Random,
    deliver: Callable[[ServingNode, list[Record]], None],
    *,
    expected: str | None = None,
    patient: bool = False,
) -> AsyncIterator[ServingNode]:
    """Connect to a node as a tool; disconnect at the end of the block.

    Args:
        address: The node's address.
        cookies: The cookies to try, in this order.
        transport: Opens the stream.
        codec: Encodes and decodes records.
        config: Has the limits and timeouts.
        rng: Source of the nonce and of ids; see `Kernel`.
        deliver: Called with the records that the node sends.
        expected: The name of the node that must answer; None accepts any node.
        patient: Dial again if the node skips the handshake, because too many others
            from this address have failed; see `handshake_throttle`.

    Yields:
        The node. Its `connection` is None after the connection has ended.

    Raises:
        NodeDown: The address cannot be reached, or the node refuses the connection.
        WrongCookie: The node has none of the cookies.
        WrongNode: Another node answers.
        VersionRefused: The two ends have no protocol version in common.
        TlsRefused: Only one end uses TLS, or one end refuses the other's certificate.
    """
    me = Identity(
        name=f"client-{rng.getrandbits(32):08x}",
        incarnation=rng.getrandbits(63),
        role="client",
    )

    async def dial(cookie: bytes) -> Outcome:
        dialer = Dialer(me, cookie, rng.randbytes(NONCE_BYTES), expected)
        return await _connect(address, dialer, transport, codec, config, rng)

    refused: DialRefused | None = None
    for cookie in cookies:
        found = await (
            _past_throttle(partial(dial, cookie)) if patient else dial(cookie)
        )
        if not isinstance(found, DialRefused):
            async with _running(*found, deliver) as node:
                node.cookie = cookie
                yield node
            return
        refused = found
        if refused.reason != "cookie":
            break
    if refused is not None:
        raise refusal_error(str(address), refused)


async def _past_throttle(dial: Callable[[], Awaitable[Outcome]]) -> Outcome:
    """Dial until the node checks the handshake.

    This uses at most half of the caller's time, so that the last refusal is reported and
    not a timeout.
    """
    give_up = (trio.current_time() + trio.current_effective_deadline()) / 2
    for _ in range(THROTTLED_DIALS):
        try:
            found = await dial()
            if not (isinstance(found, DialRefused) and found.reason == "guessing"):
                return found
        except NodeDown as error:
            if not isinstance(error.__cause__, _ClosedInTls):
                raise
        if trio.current_time() > give_up:
            break
        await trio.sleep(THROTTLED_PAUSE)
    return await dial()


async def _connect(
    address: Address,
    dialer: Dialer,
    transport: Connector,
    codec: Codec,
    config: Config,
    rng: Random,
) -> Outcome:
    """Connect with one cookie; return the session, or the node's refusal."""
    try:
        stream = await transport.connect(address)
    except StreamBroken as error:
        raise NodeDown(str(error), outcome="not sent") from error
    try:
        found = await _shake_hands(stream, address, dialer, codec, config, rng)
    except StreamBroken as error:
        stream.close()
        raise NodeDown(f"{address}: {error}", outcome="not sent") from error
    except ProtocolError as error:
        stream.close()
        if error.reason == "cookie":
            raise WrongCookie(f"{address} has another cookie") from error
        if error.reason == "tls":
            raise TlsRefused(f"{address}: {error}") from error
        raise
    except BaseException:
        stream.close()
        raise
    if isinstance(found, DialRefused):
        stream.close()
        return found
    return stream, *found


async def _shake_hands(
    stream: ByteStream,
    address: Address,
    dialer: Dialer,
    codec: Codec,
    config: Config,
    rng: Random,
) -> tuple[ServingNode, Session] | DialRefused:
    try:
        await secure(stream, dialer)
    except StreamBroken as error:
        raise _ClosedInTls(str(error)) from error
    challenged = await ask(stream, dialer, dialer.hello(), Challenged)
    if isinstance(challenged, DialRefused):
        return challenged
    if dialer.expected not in (None, challenged.name):
        raise WrongNode(
            f"{challenged.name} answers at {address}, not {dialer.expected}"
        )
    node = ServingNode(challenged.name, config, dialer.me)
    offer = node.conversations.offer(rng.getrandbits(64) or 1)
    proof = dialer.prove("", "", 0, config.max_message, offer)
    welcomed = await ask(stream, dialer, proof, Welcomed)
    if isinstance(welcomed, DialRefused):
        return welcomed
    welcome = welcomed.welcome
    node.conversations.conclude(welcome, challenged.incarnation)
    node.ring = welcome.ring
    node.set_message_limit(welcome.max_message, reads_rows=welcome.rows == 1)
    now = trio.current_time()
    return node, open_session(
        dialer, node.conversations, codec, config, now, dialer=True
    )


@asynccontextmanager
async def _running(
    stream: ByteStream,
    node: ServingNode,
    session: Session,
    deliver: Callable[[ServingNode, list[Record]], None],
) -> AsyncIterator[ServingNode]:
    """Run the session during the block; at its end, drop what is still queued."""
    connection = node.connection = Connection(
        stream, session, node.outbox, lambda records, _: deliver(node, records)
    )

    async def run() -> None:
        reason = await connection.run()
        node.connection = None
        node.lost = reason
        node.wake_senders()
        node.ended.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        try:
            yield node
        finally:
            connection.detach("closed")
