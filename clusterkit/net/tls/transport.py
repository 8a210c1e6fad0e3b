"""TLS transport: opens and accepts encrypted streams on top of another transport.

Each connection uses the credentials that are current when it begins. The encryption
itself is in `stream`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias

from clusterkit.net.tls.stream import TlsStream

if TYPE_CHECKING:
    from collections.abc import Callable

    from clusterkit.names import Address
    from clusterkit.net.tls.credentials import Credentials
    from clusterkit.net.transport import StreamListener, Transport

CurrentCredentials: TypeAlias = "Callable[[], Credentials]"


class TlsListener:
    """Accepts encrypted connections; see `transport.StreamListener`."""

    def __init__(self, inner: StreamListener, credentials: CurrentCredentials) -> None:
        self._inner = inner
        self._credentials = credentials

    def __repr__(self) -> str:
        return f"<TlsListener on {self._inner!r}>"

    @property
    def address(self) -> Address:
        """The bound address, with the real port."""
        return self._inner.address

    async def accept(self) -> tuple[TlsStream, str]:
        """Return the next connection, before its TLS handshake, and the peer's host.

        Raises:
            StreamBroken: The listener is closed.
        """
        stream, host = await self._inner.accept()
        return TlsStream(stream, self._credentials()), host

    def close(self) -> None:
        """Stop listening."""
        self._inner.close()


class TlsTransport:
    """Encrypts the streams of another transport; see `transport.Transport`.

    Args:
        inner: Opens the underlying streams.
        credentials: Returns the current credentials; called for each connection.
    """

    def __init__(self, inner: Transport, credentials: CurrentCredentials) -> None:
        self._inner = inner
        self.credentials = credentials

    def __repr__(self) -> str:
        return f"<TlsTransport on {self._inner!r}>"

    async def look_up(self, address: Address) -> None:
        """Look up the host of an address, so that `connect` need not wait for that.

        Raises:
            StreamBroken: The name cannot be resolved.
        """
        await self._inner.look_up(address)

    async def connect(self, address: Address) -> TlsStream:
        """Open a connection; its TLS handshake follows in `TlsStream.secure`.

        Raises:
            StreamBroken: The address refused or cannot be reached; the text says which.
        """
        stream = await self._inner.connect(address)
        return TlsStream(stream, self.credentials(), address.host)

    async def listen(self, address: Address) -> TlsListener:
        """Bind a listener; port 0 takes any free port.

        Raises:
            OSError: The address is in use, or is not an address of this machine.
        """
        return TlsListener(await self._inner.listen(address), self.credentials)
