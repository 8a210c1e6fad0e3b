"""Interfaces for byte streams and files, which real and simulated I/O implement.

`net/tcp.py`, `net/tls/transport.py` and `net/disk.py` are the real implementations.
`clusterkit.testing` has simulated ones with the same partial writes, bounded buffers
and failures. The rest of the package uses these protocols only.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from clusterkit.names import Address


class StreamBroken(Exception):
    """The connection is gone: it was reset, refused, or closed on this side."""


class NoListener(StreamBroken):
    """No process is at the address: the host has no such name, or its port is closed."""


class PortClosed(NoListener):
    """The host has refused the connection, since no process listens at the port."""


def always() -> bool:
    """Return True."""
    return True


class ByteStream(Protocol):
    """A connected byte stream. Call `secure` before any other method."""

    async def secure(self, allowed: Callable[[], bool] = always) -> bytes:
        """Encrypt the connection, if the stream does so; return its channel binding.

        The handshake covers the channel binding, so that nobody can pass greetings
        from one connection on to another. An unencrypted stream has none and returns
        `b""`.

        Args:
            allowed: Called when the peer has sent its first bytes, before the expensive
                part of the TLS handshake. If it returns False, the peer is refused.

        Raises:
            StreamBroken: The connection is gone.
            ProtocolError: One end refuses the other.
        """
        ...

    def send_nowait(self, data: bytes | bytearray | memoryview) -> int:
        """Write as many bytes as fit now; return how many, 0 if none.

        Raises:
            StreamBroken: The connection is gone.
        """
        ...

    async def wait_writable(self) -> None:
        """Wait until `send_nowait` may accept bytes, or the stream has broken."""
        ...

    async def receive(self) -> bytes:
        """Return the available bytes; wait for at least one. `b""` is the end.

        May return without a checkpoint if bytes are available already.

        Raises:
            StreamBroken: The connection is gone.
        """
        ...

    def close(self) -> None:
        """Close at once. A task that waits on the stream gets `StreamBroken`."""
        ...

    def release(self) -> socket.socket | None:
        """End as `close` does, but return the socket open; None if there is none."""
        ...


class StreamListener(Protocol):
    """A bound listening socket."""

    @property
    def address(self) -> Address:
        """The bound address, with the real port."""
        ...

    async def accept(self) -> tuple[ByteStream, str]:
        """Return the next connection and the peer's host.

        Raises:
            StreamBroken: The listener is closed.
        """
        ...

    def close(self) -> None:
        """Stop listening."""
        ...


class Connector(Protocol):
    """Opens streams."""

    async def connect(self, address: Address) -> ByteStream:
        """Open a connection.

        Raises:
            StreamBroken: The address refused or cannot be reached; the text says which.
        """
        ...


class Transport(Connector, Protocol):
    """Opens streams and listeners."""

    async def look_up(self, address: Address) -> None:
        """Look up the host of an address, so that `connect` need not wait for that.

        Call it before `connect`, outside the time limit for connecting: if a name
        server is silent, a look-up takes many seconds. Its answer is kept for some
        seconds.

        Raises:
            StreamBroken: The name cannot be resolved.
        """
        ...

    async def listen(self, address: Address) -> StreamListener:
        """Bind a listener; port 0 takes any free port.

        Raises:
            OSError: The address is in use, or is not an address of this machine.
        """
        ...


class Disk(Protocol):
    """Stores a few small files that survive a crash. Calls may run in a thread."""

    async def lock(self, path: str) -> None:
        """Lock `path` until `unlock`, or until this process ends.

        Raises:
            StateInUse: Another process or object holds the lock.
            OSError: The file cannot be created or locked.
        """
        ...

    def unlock(self, path: str) -> None:
        """Release the lock on `path`; ignore a path that is not locked."""
        ...

    async def read(self, path: str) -> bytes | None:
        """Return the content of a file, None if it does not exist.

        Raises:
            OSError: The file exists but cannot be read.
        """
        ...

    async def replace_atomically(self, path: str, data: bytes) -> None:
        """Write `data` and sync it; a crash leaves the old or the new content.

        Raises:
            OSError: The write failed; the old content is unchanged.
        """
        ...
