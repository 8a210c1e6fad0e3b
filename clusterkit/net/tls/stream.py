"""TLS on top of another stream.

OpenSSL encrypts and decrypts in memory buffers, and the stream below carries the
ciphertext. So `send_nowait` can still write a part and return how much that was, and
TLS runs on any stream, also on simulated ones. Invariant: at most one piece of
ciphertext waits here, and while it does no more data is accepted.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from clusterkit.errors import ProtocolError
from clusterkit.net.handshake_io import refuse_clear
from clusterkit.net.tls.credentials import describe
from clusterkit.net.transport import StreamBroken, always

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from clusterkit.net.tls.credentials import Credentials
    from clusterkit.net.transport import ByteStream

PIECE: Final = 64 * 1024
"""Bytes that are encrypted before the result is passed on. If the peer does not read,
at most this much ciphertext waits here, and 1.5 KiB of overhead."""

MAX_GREETING: Final = 32 * 1024
"""Bytes that a peer may send during the TLS handshake: enough for a chain of a dozen
certificates. OpenSSL alone would accept up to six times as many, in one message of that
announced length."""

MAX_ANSWERS: Final = 64 * 1024
"""Bytes of TLS's own replies that may wait for a peer that requests them and does not
read them."""

TOO_MANY_FAILED: Final = "too many TLS handshakes from its address have failed lately"

_RECORD: Final = 16 * 1024


class TlsStream:
    """An encrypted stream; see `transport.ByteStream`.

    Args:
        inner: Carries the ciphertext.
        dialled: The host that was dialled; None if the peer has dialled.
    """

    __slots__ = (
        "_credentials",
        "_dialled",
        "_ended",
        "_failure",
        "_held_back",
        "_incoming",
        "_inner",
        "_outgoing",
        "_received",
        "_secured",
        "_tls",
        "_unsent",
    )

    _tls: ssl.SSLObject  # from `secure` on

    def __init__(
        self, inner: ByteStream, credentials: Credentials, dialled: str | None = None
    ) -> None:
        self._inner = inner
        self._credentials = credentials
        self._dialled = dialled
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._unsent: bytes | memoryview = b""
        self._held_back = 0
        self._secured = self._received = self._ended = False
        self._failure: ssl.SSLError | None = None

    def __repr__(self) -> str:
        return f"<TlsStream {'secured' if self._secured else 'new'} on {self._inner!r}>"

    async def secure(self, allowed: Callable[[], bool] = always) -> bytes:
        """Perform the TLS handshake; return the channel binding.

        The dialer's last handshake message is sent together with its first greeting.
        That saves a segment. And a listener that refuses the dialer has then read all
        that was sent, so that closing the connection does not destroy its alert.

        Raises:
            StreamBroken: The connection ended during the handshake.
            ProtocolError: One end refuses the other's certificate, the peer does not
                use TLS, or `allowed` returned False (`reason="tls"`).
        """
        dialer = self._dialled is not None
        got = 0
        if not dialer:
            # Do nothing expensive for a peer that has not sent anything.
            got = await self._receive_handshake(got)
            if not allowed():
                raise ProtocolError(TOO_MANY_FAILED, "tls")
        self._tls = self._start_tls()
        while not self._continue_handshake():
            while not self._flush():
                await self._inner.wait_writable()
            got = await self._receive_handshake(got)
        self._secured = True
        return self._credentials.binding(self._tls, dialer=dialer)

    def _start_tls(self) -> ssl.SSLObject:
        if self._dialled is None:
            context = self._credentials.listener
            return context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        context = self._credentials.dialer
        # The name is sent unencrypted (SNI), so only give it if it has to be checked.
        host = self._dialled if context.check_hostname else None
        try:
            return context.wrap_bio(
                self._incoming, self._outgoing, server_hostname=host
            )
        except ValueError as error:
            raise StreamBroken(f"no certificate can name the host {host!r}") from error

    async def _receive_handshake(self, got: int) -> int:
        """Receive more of the TLS handshake; return how many bytes came in all.

        Args:
            got: How many came before.
        """
        data = await self._inner.receive()
        if not data:
            raise StreamBroken("closed during the TLS handshake")
        if not got:
            refuse_clear(self._inner, data, answer=self._dialled is None)
        if got + len(data) > MAX_GREETING:
            raise ProtocolError("its TLS handshake is too long", "tls")
        return got + self._incoming.write(data)

    def _continue_handshake(self) -> bool:
        """Process what was received; return whether this end's handshake is done."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise self._handshake_error(error) from error
        return True

    def _handshake_error(self, error: ssl.SSLError) -> ProtocolError:
        """Send the peer OpenSSL's alert; return the exception to raise here."""
        with suppress(StreamBroken):  # the peer has closed the connection already
            self._flush()
        if isinstance(error, ssl.SSLCertVerificationError):
            return ProtocolError(
                f"its certificate is refused: {describe(error)}", "tls"
            )
        _, alert, reason = describe(error).rpartition("alert ")
        if alert:
            return ProtocolError(f"it refuses TLS with this end: {reason}", "tls")
        return ProtocolError(f"the TLS handshake failed: {reason}", "tls")

    def send_nowait(self, data: bytes | bytearray | memoryview) -> int:
        """Write as many bytes as fit now; return how many, 0 if none.

        Encrypted data cannot be withdrawn. If the stream below has no room for all of
        it, the last byte is reported as not written. The caller then calls again with
        that byte, and the waiting ciphertext is sent first.

        Raises:
            StreamBroken: The connection is gone.
        """
        if self._unsent and not self._flush():
            return 0
        taken, self._held_back = min(self._held_back, len(data)), 0
        with memoryview(data) as view:
            while taken < len(data):
                try:
                    taken += self._tls.write(view[taken : taken + PIECE])
                except ssl.SSLError as error:
                    raise StreamBroken(f"TLS: {describe(error)}") from error
                if not self._flush():
                    self._held_back = 1
                    return taken - 1
        return taken

    def _flush(self) -> bool:
        """Write waiting ciphertext to the stream below; return whether none is left."""
        if self._outgoing.pending:
            fresh = self._outgoing.read()
            self._unsent = b"".join((self._unsent, fresh)) if self._unsent else fresh
        waiting = self._unsent
        if waiting:
            sent = self._inner.send_nowait(waiting)
            if sent < len(waiting):
                self._unsent = memoryview(waiting)[sent:]
                return False
            self._unsent = b""
        return True

    async def wait_writable(self) -> None:
        """Wait until the stream below has room, or has broken."""
        await self._inner.wait_writable()

    async def receive(self) -> bytes:
        """Return the available bytes; wait for at least one. `b""` is the end.

        Raises:
            StreamBroken: The connection is gone, ended without TLS's close_notify, or
                delivered data that was tampered with.
            ProtocolError: The peer refuses this end's certificate (`reason="tls"`).
        """
        while True:
            if self._incoming.pending:
                data = self._decrypt()
                if data:
                    return data
            if self._failure is not None:
                raise self._broken(self._failure) from self._failure
            if self._ended:
                return b""
            if self._outgoing.pending or self._unsent:
                self._send_replies()
            raw = await self._inner.receive()
            if not raw:
                raise StreamBroken("cut off: the peer sent no TLS close_notify")
            self._incoming.write(raw)

    def _decrypt(self) -> bytes:
        """Return the data of all complete records that have arrived."""
        pieces = []
        try:
            while self._incoming.pending and not self._ended:
                piece = self._tls.read(_RECORD)
                pieces.append(piece)
                self._ended = not piece
        except ssl.SSLWantReadError:
            self._received = self._received or bool(pieces)  # an incomplete record
        except ssl.SSLZeroReturnError:
            self._ended = True
        except ssl.SSLError as error:
            self._failure = error  # raised after the good data is read
        if not pieces:
            return b""
        self._received = True
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def _broken(self, error: ssl.SSLError) -> Exception:
        """Return the exception for a TLS failure after the handshake.

        In TLS 1.3 the dialer's handshake is done before the listener has verified its
        certificate. So a refusal arrives in place of the first data.
        """
        if not self._received:
            return self._handshake_error(error)
        return StreamBroken(f"TLS: {describe(error)}")

    def _send_replies(self) -> None:
        """Send TLS's own replies, and ciphertext that waits."""
        if not self._flush() and len(self._unsent) > PIECE + MAX_ANSWERS:
            raise StreamBroken("TLS: the peer requests replies and does not read them")

    def close(self) -> None:
        """Send a close_notify if there is room for it, and close at once."""
        if self._secured:
            self._secured = False
            # Do not wait for the peer's close_notify. If the connection is broken, none
            # can be sent.
            with suppress(ssl.SSLError, StreamBroken):
                self._tls.unwrap()
            with suppress(StreamBroken):
                self._flush()
        self._inner.close()

    def release(self) -> socket.socket | None:
        """End without a close_notify, and return the socket open."""
        self._secured = False
        return self._inner.release()
