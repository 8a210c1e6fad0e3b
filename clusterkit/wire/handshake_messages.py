"""Greetings: the messages of the handshake, their fields and encoding.

    dialer → listener   Hello      versions, role, name, incarnation, sessions, nonce
    listener → dialer   Challenge  version, name, incarnation, sessions, nonce
    dialer → listener   Proof      ring, address, limit, conversations, MAC
    listener → dialer   Welcome    ring, address, limit, conversations, MAC
    listener → dialer   Refusal    reason, detail, [MAC]

Each is one frame with a msgpack map, followed by a 32-byte MAC where listed. Unknown
fields are ignored, so that a later version may add some. The MACs cover them too.
The class of a refusal is `HandshakeRefusal`.
"""

from __future__ import annotations

from dataclasses import MISSING, fields
from typing import TYPE_CHECKING, Any, ClassVar, Final, Literal, TypeVar

import msgpack

from clusterkit.config import MIN_MESSAGE
from clusterkit.errors import ConfigError, ProtocolError
from clusterkit.frozen import frozen
from clusterkit.names import check_host, check_name, check_port
from clusterkit.values.packed.headers import pack
from clusterkit.wire.frame import LENGTH
from clusterkit.wire.seal import TAG_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

G = TypeVar("G", bound="Greeting")

MAX_GREETING: Final = 1024
"""Longest frame before authentication, in bytes."""

NONCE_BYTES: Final = 32

MAX_TEXT: Final = 256
"""Longest reason or detail of a refusal, in bytes of UTF-8."""

COUNTER_LIMIT: Final = 2**63
"""Incarnations and session numbers are below this. The peer may have to reply with a
higher number, which must still fit into its field."""

_U64 = 2**64


Role = Literal["member", "client"]


@frozen(kw_only=True)
class Greeting:
    """Base of all greetings: a kind, and fields that are checked."""

    kind: ClassVar[str] = ""
    sealed: ClassVar[bool] = False

    def to_bytes(self) -> bytes:
        """Return the frame up to its MAC. The length prefix includes the MAC."""
        values = {f.name: getattr(self, f.name) for f in fields(self)}
        for field in fields(self):
            if values[field.name] == field.default:  # an optional field without a value
                del values[field.name]
        body = pack({"kind": self.kind, **values})
        return LENGTH.pack(len(body) + (TAG_BYTES if self.sealed else 0)) + body

    def __post_init__(self) -> None:
        for field in fields(self):
            _CHECKS[field.name](getattr(self, field.name))


@frozen(kw_only=True)
class Hello(Greeting):
    """The dialer's identity. `sessions` is the number of the link's last session."""

    kind: ClassVar[str] = "hello"
    versions: list[int]
    role: Role
    name: str
    incarnation: int
    sessions: int
    nonce: bytes


@frozen(kw_only=True)
class Challenge(Greeting):
    """The listener's identity, and the version that both will use."""

    kind: ClassVar[str] = "challenge"
    version: int
    name: str
    incarnation: int
    sessions: int
    nonce: bytes


@frozen(kw_only=True)
class Proof(Greeting):
    """The conversations that the dialer wants to resume; its MAC proves the cookie.

    `mine` is the dialer's outgoing conversation. If the listener does not hold it, the
    dialer starts a new one with the id `fresh`. `yours` is the listener's conversation
    that the dialer holds, 0 for none, and `received` the number of its last record.
    `known` is a later incarnation of the listener than its own, 0 for none.
    `pause` is the seconds of silence after which a client may still be alive.
    `rows` is 1 if the sender reads rows (`values/packed/keyless.py`).
    """

    kind: ClassVar[str] = "proof"
    sealed: ClassVar[bool] = True
    ring: str
    host: str
    port: int
    max_message: int
    mine: int
    fresh: int
    yours: int
    received: int
    known: int = 0
    pause: int = 0
    rows: int = 0


@frozen(kw_only=True)
class Welcome(Greeting):
    """The listener's counterpart of a Proof; `held` is its `mine` or `fresh`."""

    kind: ClassVar[str] = "welcome"
    sealed: ClassVar[bool] = True
    ring: str
    host: str
    port: int
    max_message: int
    mine: int
    held: int
    received: int
    rows: int = 0


@frozen(kw_only=True)
class HandshakeRefusal(Greeting):
    """The listener's reason for refusing; `detail` depends on the reason.

    Without a MAC, anybody on the way can forge it. So the listener gives only reasons
    that reveal nothing to a stranger.
    """

    kind: ClassVar[str] = "refusal"
    reason: str
    detail: str


@frozen(kw_only=True)
class SealedRefusal(HandshakeRefusal):
    """A refusal after a valid Proof; its MAC proves the cookie."""

    kind: ClassVar[str] = "sealed_refusal"
    sealed: ClassVar[bool] = True


KINDS: Final[dict[str, type[Greeting]]] = {
    cls.kind: cls
    for cls in (Hello, Challenge, Proof, Welcome, HandshakeRefusal, SealedRefusal)
}


def read_greeting(frame: bytes) -> tuple[Greeting, bytes, bytes]:
    """Parse one frame of the handshake.

    Returns:
        The greeting, the bytes that its MAC covers, and the MAC (empty if none).

    Raises:
        ProtocolError: The frame is not a greeting, or a field is invalid.
    """
    unpacker = msgpack.Unpacker(
        None, max_buffer_size=MAX_GREETING, ext_hook=_no_extensions
    )
    try:
        unpacker.feed(frame[LENGTH.size :])
        values = _read_map(unpacker, frame)
        cls = KINDS[values["kind"]]
        given = {
            f.name: values[f.name]
            for f in fields(cls)
            if f.name in values or f.default is MISSING
        }
        greeting = cls(**given)
    except (ValueError, TypeError, KeyError, msgpack.UnpackException) as error:
        raise ProtocolError(f"not a valid greeting: {error!r}") from error
    end = LENGTH.size + unpacker.tell()
    mac = frame[end:]
    if len(mac) != (TAG_BYTES if cls.sealed else 0):
        raise ProtocolError(f"a {cls.kind} with a MAC of {len(mac)} bytes")
    return greeting, frame[:end], mac


def _read_map(unpacker: msgpack.Unpacker, frame: bytes) -> dict[Any, Any]:
    """Read the known fields one by one, and skip the others without building them.

    A stranger may have sent this. A kilobyte of nested lists would take seventy times
    its size in memory, so known fields may hold none.
    """
    values: dict[Any, Any] = {}
    for _ in range(unpacker.read_map_header()):
        key = _read_leaf(unpacker, frame)
        if key == "versions":
            count = unpacker.read_array_header()
            values[key] = [_read_leaf(unpacker, frame) for _ in range(count)]
        elif key == "kind" or key in _CHECKS:
            values[key] = _read_leaf(unpacker, frame)
        else:
            unpacker.skip()
    return values


def _read_leaf(unpacker: msgpack.Unpacker, frame: bytes) -> Any:
    first = frame[LENGTH.size + unpacker.tell() :][:1]
    if b"\x80" <= first <= b"\x9f" or b"\xdc" <= first <= b"\xdf":
        raise ValueError("the field must not be a list or a map")
    return unpacker.unpack()


def cut(text: str) -> str:
    """Return the start of `text` that fits into a refusal, in valid UTF-8."""
    return text.encode(errors="replace")[:MAX_TEXT].decode(errors="ignore")


def _no_extensions(*_: object) -> object:
    raise ValueError("a greeting must not contain extension types")


def _u64(value: Any) -> None:
    if type(value) is not int or not 0 <= value < _U64:
        raise ConfigError(f"{value!r} is not an unsigned 64-bit number")


def _counter(value: Any) -> None:
    _u64(value)
    if value >= COUNTER_LIMIT:
        raise ConfigError(f"{value!r} is not below 2**63")


def _size(value: Any) -> None:
    _u64(value)
    if value < MIN_MESSAGE:
        raise ConfigError(f"a limit of {value!r} bytes is below {MIN_MESSAGE}")


def _id(value: Any) -> None:
    _u64(value)
    if value == 0:
        raise ConfigError("0 is not the id of a conversation")


def _text(value: Any) -> None:
    if type(value) is not str or value != cut(value):
        raise ConfigError(f"{value!r} is not a text of at most {MAX_TEXT} bytes")


def _versions(value: Any) -> None:
    if type(value) is not list or len(value) != 2:
        raise ConfigError(f"{value!r} is not a range of versions")
    for version in value:
        _u64(version)
    if value[0] > value[1]:
        raise ConfigError(
            f"{value!r} is a range of versions whose first is above its last"
        )


def _role(value: Any) -> None:
    if value not in ("member", "client"):
        raise ConfigError(f"{value!r} is not a role")


def _nonce(value: Any) -> None:
    if type(value) is not bytes or len(value) != NONCE_BYTES:
        raise ConfigError("a nonce must be 32 bytes")


def _ring(value: Any) -> None:
    if value != "":
        check_name(value, "ring")


def _host(value: Any) -> None:
    if value != "":  # a client listens nowhere
        check_host(value)


def _port(value: Any) -> None:
    check_port(value, lowest=0)


_CHECKS: dict[str, Callable[[Any], object]] = {
    "versions": _versions,
    "version": _u64,
    "role": _role,
    "name": check_name,
    "incarnation": _counter,
    "sessions": _counter,
    "nonce": _nonce,
    "ring": _ring,
    "host": _host,
    "port": _port,
    "max_message": _size,
    "mine": _id,
    "fresh": _id,
    "yours": _u64,
    "held": _id,
    "received": _u64,
    "known": _counter,
    "pause": _counter,
    "rows": _u64,
    "reason": _text,
    "detail": _text,
}
