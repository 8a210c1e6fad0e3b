"""Simulated TCP connections: the two ends of a stream, and the listener.

`MemoryStream` and `MemoryListener` implement `ByteStream` and `StreamListener` of
`clusterkit.net.transport`. Each direction of a connection is a pipe (`pipe.py`), and
`network.py` applies faults. Invariant: a stream returns bytes only in order and without
gaps, and a closed or broken one accepts none.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

import trio

from clusterkit.net.transport import StreamBroken, always
from clusterkit.testing.pipe import FIN, RST
from clusterkit.testing.virtual_clock import SimWaiter

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.names import Address
    from clusterkit.testing.host import MemoryTransport
    from clusterkit.testing.pipe import Pipe

BACKLOG: Final = 128
"""Connections that may wait to be accepted. Further attempts get no answer."""


class MemoryStream:
    """One end of a connection between two simulated hosts.

    Args:
        transport: The host of this end.
        name: Both addresses, for traces and errors.
        outgoing: Carries what this end sends.
        incoming: Carries what this end receives.
    """

    def __init__(
        self, transport: MemoryTransport, name: str, outgoing: Pipe, incoming: Pipe
    ) -> None:
        self.transport = transport
        self.name = name
        self.outgoing = outgoing
        self.incoming = incoming
        self.closed = False
        self.broken: str | None = None
        self.gone = False  # closed or broken
        self._reader = SimWaiter()
        self._writer = SimWaiter()
        outgoing.sender = incoming.receiver = self
        transport.streams[self] = None

    def __repr__(self) -> str:
        state = "closed" if self.closed else self.broken or "open"
        return f"<MemoryStream {self.name} {state}>"

    async def secure(self, allowed: Callable[[], bool] = always) -> bytes:
        """Return no channel binding, since the stream is not encrypted."""
        return b""

    def send_nowait(self, data: bytes | bytearray | memoryview) -> int:
        """Write as many bytes as fit now; return how many, 0 if none.

        Raises:
            StreamBroken: The connection is gone.
        """
        if self.gone:
            raise StreamBroken(self._why())
        pipe = self.outgoing
        size = min(len(data), pipe.room)
        short = pipe.courier.short
        if short and size > 1 and pipe.route.rng.random() < short:
            size = pipe.route.rng.randrange(1, size)
        if size:
            pipe.send(bytes(data if size == len(data) else data[:size]))
        return size

    async def wait_writable(self) -> None:
        """Wait until `send_nowait` may accept bytes, or the stream has broken.

        Raises:
            StreamBroken: This end was closed.
            trio.BusyResourceError: Another task waits already.
        """
        await trio.lowlevel.checkpoint()
        while not self.gone and not self.outgoing.room:
            await self._writer.wait()
        if self.closed:
            raise StreamBroken(self._why())

    async def receive(self) -> bytes:
        """Return the available bytes; wait for at least one. `b""` is the end.

        Returns without a checkpoint if bytes are available already.

        Raises:
            StreamBroken: The connection is gone.
            trio.BusyResourceError: Another task waits already.
        """
        pipe = self.incoming
        while not pipe.arrived:
            if self.gone:
                raise StreamBroken(self._why())
            if pipe.ended:
                await trio.lowlevel.checkpoint()
                return b""
            await self._reader.wait()
        return pipe.take()

    def close(self) -> None:
        """Close at once; a task that waits on the stream gets `StreamBroken`.

        Bytes that were written before still reach the peer, followed by the end of the
        stream. If received bytes were not read, the peer gets a reset instead, as from
        Linux (RFC 2525, section 2.17).
        """
        if self.closed:
            return
        alive = not self.gone
        unread = bool(self.incoming.arrived)
        self.closed = self.gone = True
        self.incoming.arrived.clear()
        if alive:
            self.outgoing.send(RST if unread else FIN)
        self._release()

    def release(self) -> None:
        """Close, since there is no socket that could stay open."""
        self.close()

    def reset(self, reason: str) -> None:
        """Break this end; a random part of the unread bytes can still be read."""
        if self.gone:
            return
        self.broken, self.gone = reason, True
        self.incoming.tear()
        self.transport.network.trace(f"{self.name} {reason}")
        self._release()

    def abort(self, reason: str, *, tell: bool = True) -> None:
        """Break this end and drop all unread bytes.

        Args:
            reason: The text for `StreamBroken`.
            tell: Whether to send the peer a reset.
        """
        if self.gone:
            return
        self.broken, self.gone = reason, True
        self.incoming.arrived.clear()
        if tell:
            self.outgoing.send(RST)
        self._release()

    def sever(self) -> None:
        """Drop all bytes from now on, in both directions, without any reset."""
        for pipe in (self.outgoing, self.incoming):
            pipe.severed = True
            pipe.lose()

    def wake_reader(self) -> None:
        """Wake the task that waits in `receive`."""
        self._reader.wake()

    def wake_writer(self) -> None:
        """Wake the task that waits in `wait_writable`."""
        self._writer.wake()

    def _release(self) -> None:
        self._reader.wake()
        self._writer.wake()
        self.transport.streams.pop(self, None)
        # Keep the pipes until both ends are gone: bytes that arrive at a closed end are
        # answered with a reset.
        if self.outgoing.receiver.gone:
            for pipe in (self.outgoing, self.incoming):
                pipe.lose()
                pipe.route.pipes.pop(pipe, None)

    def _why(self) -> str:
        return f"{self.name} {'closed' if self.closed else self.broken}"


class MemoryListener:
    """Accepts connections on a port of a simulated host."""

    def __init__(self, transport: MemoryTransport, address: Address) -> None:
        self._transport = transport
        self._address = address
        self._queue: deque[MemoryStream] = deque()
        self._acceptor = SimWaiter()
        self._closed = False

    def __repr__(self) -> str:
        state = "closed" if self._closed else f"{len(self._queue)} waiting"
        return f"<MemoryListener {self._address} {state}>"

    @property
    def address(self) -> Address:
        """The bound address, with the real port."""
        return self._address

    @property
    def full(self) -> bool:
        """Whether `BACKLOG` connections wait to be accepted."""
        return len(self._queue) >= BACKLOG

    async def accept(self) -> tuple[MemoryStream, str]:
        """Return the next connection and the peer's host.

        Raises:
            StreamBroken: The listener is closed.
            trio.BusyResourceError: Another task waits already.
        """
        await trio.lowlevel.checkpoint()
        while not self._queue:
            if self._closed:
                raise StreamBroken(f"the listener at {self._address} is closed")
            await self._acceptor.wait()
        stream = self._queue.popleft()
        return stream, stream.outgoing.receiver.transport.address

    def admit(self, stream: MemoryStream) -> None:
        """Queue a connection for `accept`."""
        self._queue.append(stream)
        self._acceptor.wake()

    def close(self) -> None:
        """Stop listening; reset connections that were not accepted."""
        if self._closed:
            return
        self._closed = True
        self._transport.listeners.pop(self._address.port, None)
        for stream in self._queue:
            stream.abort("was never accepted")
        self._queue.clear()
        self._acceptor.wake()
