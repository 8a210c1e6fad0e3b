"""Beacons: the UDP datagrams with which nodes announce themselves.

    4 bytes   "ckb", then the version, 1
    1 byte    form: 0 signed, 1 encrypted
    signed:     the body, then 32 bytes of HMAC-SHA256 over everything before
    encrypted:  12 bytes of nonce, then the body in ChaCha20-Poly1305 (RFC 8439);
                the first five bytes are the associated data

The body is three u64 (incarnation, sequence, wall clock in ms), a u16 (port), and three
texts (ring, node name, host), each a length byte and ASCII. The key is derived from the
stretched cookie.

`BeaconKeys.open` authenticates a datagram before any part of it is parsed.
`beacon_verifier` decides which authentic beacons to accept.
"""

from __future__ import annotations

import struct
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError, not_installed
from clusterkit.frozen import frozen
from clusterkit.names import NodeInfo, check_host, check_name, check_port
from clusterkit.wire.handshake_messages import COUNTER_LIMIT
from clusterkit.wire.seal import TAG_BYTES, Sealer, derive

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_BEACON: Final = 1_200
"""Largest beacon, in bytes. With its headers it fits into the smallest MTU that IPv6
allows (1,280), so it is never fragmented."""

NONCE_BYTES: Final = 12
"""Length of an encrypted beacon's nonce, which is random. If a thousand nodes each send
a beacon a second for a year, the chance that any two nonces are equal is 2⁻²⁷."""

_HEAD: Final = b"ckb\x01"
_SIGNED, _ENCRYPTED = _HEAD + b"\x00", _HEAD + b"\x01"
_FIXED = struct.Struct(">QQQH")


@frozen
class Beacon:
    """What a node announces about itself."""

    ring: str
    """The ring it belongs to."""

    node: NodeInfo
    """Its name, and the address it listens at."""

    incarnation: int
    """The node's incarnation."""

    sequence: int
    """Number of the beacon within the incarnation, from 1."""

    wall_ms: int
    """The node's wall clock, in milliseconds since 1970."""


def write_body(beacon: Beacon) -> bytes:
    """Return the body of a beacon: the part that is signed or encrypted."""
    node = beacon.node
    texts = [text.encode("ascii") for text in (beacon.ring, node.id, node.host)]
    fixed = (beacon.incarnation, beacon.sequence, beacon.wall_ms, node.port)
    return _FIXED.pack(*fixed) + b"".join(bytes([len(t)]) + t for t in texts)


def read_body(body: bytes) -> Beacon:
    """Parse a body that `write_body` made.

    Raises:
        ConfigError: The bytes are not a valid body. Their sender has the cookie, as the
            datagram was authentic.
    """
    try:
        incarnation, sequence, wall_ms, port = _FIXED.unpack_from(body)
        texts, rest = [], body[_FIXED.size :]
        for _ in range(3):
            end = 1 + rest[0]
            if len(rest) < end:
                raise ConfigError("the beacon ends in the middle of a text")
            texts.append(rest[1:end].decode("ascii"))
            rest = rest[end:]
    except (struct.error, IndexError, UnicodeDecodeError) as error:
        raise ConfigError(f"cannot parse the beacon: {error}") from error
    if rest or incarnation >= COUNTER_LIMIT:
        raise ConfigError("trailing bytes, or an incarnation above 2**63 - 1")
    ring, name, host = texts
    node = NodeInfo(check_name(name), check_host(host), check_port(port))
    return Beacon(check_name(ring), node, incarnation, sequence, wall_ms)


class BeaconKeys:
    """Signs or encrypts beacons, and authenticates those received.

    There is one key for each cookie. The first key seals; all of them can open.

    Args:
        secrets: The stretched cookies.
        encrypted: Whether the ring's beacons are encrypted. All nodes must agree.

    Raises:
        ConfigError: `encrypted` is set, but `cryptography` is not installed.
    """

    def __init__(self, secrets: Sequence[bytes], *, encrypted: bool = False) -> None:
        self._encrypted = encrypted
        label = b"encrypted beacon" if encrypted else b"beacon"
        keys = [derive(secret, label) for secret in secrets]
        self._ciphers = [_cipher(key) for key in keys] if encrypted else []
        self._sealers = [] if encrypted else [Sealer(key) for key in keys]

    def __repr__(self) -> str:
        return f"<BeaconKeys encrypted={self._encrypted}>"

    def seal(self, body: bytes, nonce: bytes) -> bytes:
        """Return the datagram for a body.

        Args:
            body: From `write_body`.
            nonce: 12 random bytes that were never used before. Ignored if beacons are
                signed only.
        """
        if self._encrypted:
            sealed: bytes = self._ciphers[0].encrypt(nonce, body, _ENCRYPTED)
            return _ENCRYPTED + nonce + sealed
        signed = _SIGNED + body
        return signed + self._sealers[0].tag(signed)

    def open(self, datagram: bytes) -> bytes | None:
        """Return the body of a datagram, or None if no key fits."""
        if self._encrypted:
            return self._decrypt(datagram)
        if not datagram.startswith(_SIGNED):
            return None
        signed, tag = datagram[:-TAG_BYTES], datagram[-TAG_BYTES:]
        # Try every key, so that the time taken does not reveal which one fits.
        fits = [sealer.verify(signed, tag) for sealer in self._sealers]
        return signed[len(_SIGNED) :] if any(fits) else None

    def is_of_other_form(self, datagram: bytes) -> bool:
        """Return whether a datagram is a beacon of the form that is not used here."""
        return datagram.startswith(_SIGNED if self._encrypted else _ENCRYPTED)

    def _decrypt(self, datagram: bytes) -> bytes | None:
        from cryptography.exceptions import InvalidTag  # noqa: PLC0415 - an extra

        if not datagram.startswith(_ENCRYPTED):
            return None
        rest = datagram[len(_ENCRYPTED) :]
        if len(rest) < NONCE_BYTES + 16:
            return None
        for cipher in self._ciphers:
            try:
                body: bytes = cipher.decrypt(
                    rest[:NONCE_BYTES], rest[NONCE_BYTES:], _ENCRYPTED
                )
            except InvalidTag:
                continue  # try the next cookie's key
            return body
        return None


@lru_cache(maxsize=16)
def _cipher(key: bytes) -> Any:
    try:
        from cryptography.hazmat.primitives.ciphers.aead import (  # noqa: PLC0415
            ChaCha20Poly1305,
        )
    except ImportError as error:
        raise not_installed("Beacons(encrypt=True)", "cryptography") from error
    return ChaCha20Poly1305(key)
