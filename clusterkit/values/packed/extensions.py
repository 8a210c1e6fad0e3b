"""Extension types: values beyond msgpack's own that can be sent.

msgpack has None, bool, int (64 bits), float, str, bytes, lists and maps. The table here
adds tuples, sets, dates and others, and `registration.py` an application's classes.
There is no pickle: a peer can only cause the constructors listed in these two to run.
"""

from __future__ import annotations

import datetime as dt
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from clusterkit.names import NodeInfo
from clusterkit.values.packed.headers import array_header

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


TUPLE: Final = 1
SET: Final = 2
FROZENSET: Final = 3
DATETIME: Final = 4
DATE: Final = 5
TIMEDELTA: Final = 6
UUID_: Final = 7
DECIMAL: Final = 8
NODE: Final = 9
REF: Final = 10
INSTANCE: Final = 11
ROWS: Final = 12


def _node_parts(node: NodeInfo) -> list[Any]:
    # Creating a `NodeInfo` checks nothing, but the receiver does. So check it here.
    return [*NodeInfo.from_json(node.to_json()).to_json().values()]


_TO_MICROSECONDS: Final = len("2026-07-01T12:00:00.000000")
_WITHOUT_NAME: Final = _TO_MICROSECONDS + len("+02:00")


def _text_of_datetime(moment: dt.datetime) -> str:
    """Return ISO 8601 text, with the name of the time zone if it has one.

    Readers ignore what follows the sixth digit of a second's fraction, so the name
    stands there: two digits for each character, its code less 32. A release that does
    not know that still reads the time and its offset.
    """
    key = getattr(moment.tzinfo, "key", None)  # a `ZoneInfo` has one
    digits = _digits_of(key) if type(key) is str else ""
    if not digits:
        return moment.isoformat()
    text = moment.isoformat(timespec="microseconds")
    return text[:_TO_MICROSECONDS] + digits + text[_TO_MICROSECONDS:]


def _datetime_of_text(text: str) -> dt.datetime:
    moment = dt.datetime.fromisoformat(text)
    if len(text) <= _WITHOUT_NAME:
        return moment
    rest = text[_TO_MICROSECONDS:]
    digits = rest[: len(rest) - len(rest.lstrip("0123456789"))]
    zone = _zone_of(digits) if digits else None
    if zone is not None:
        for fold in (0, 1):
            local = moment.replace(tzinfo=zone, fold=fold)
            if local.utcoffset() == moment.utcoffset():
                return local
    return moment  # the zone is unknown here, or has other rules


@lru_cache(maxsize=1024)
def _digits_of(key: str) -> str:
    codes = [ord(character) - 32 for character in key]
    return "".join(f"{c:02}" for c in codes) if all(0 < c < 95 for c in codes) else ""


@lru_cache(maxsize=1024)
def _zone_of(digits: str) -> dt.tzinfo | None:
    # Importing `zoneinfo` takes milliseconds, and few programs need it.
    from zoneinfo import ZoneInfo  # noqa: PLC0415

    codes = [int(digits[i : i + 2]) for i in range(0, len(digits), 2)]
    try:
        return ZoneInfo("".join(chr(code + 32) for code in codes))
    except (KeyError, ValueError, OSError):  # unknown, no name, or a folder
        return None


def join_set(packed: Iterable[bytes]) -> bytes:
    """Return the bytes of a set for those of its items.

    They are sorted, so that equal sets give equal bytes in every process.
    """
    items = sorted(packed)
    return array_header(len(items)) + b"".join(items)


_Row = tuple[int, "Callable[[Any], Any]"]

# Python type → (extension code, function that returns what to pack).
ENCODERS: Final[dict[type, _Row]] = {
    tuple: (TUPLE, list),
    set: (SET, list),
    frozenset: (FROZENSET, list),
    dt.datetime: (DATETIME, _text_of_datetime),
    dt.date: (DATE, dt.date.isoformat),
    dt.timedelta: (TIMEDELTA, lambda d: [d.days, d.seconds, d.microseconds]),
    UUID: (UUID_, lambda u: u.bytes),
    Decimal: (DECIMAL, str),
    NodeInfo: (NODE, _node_parts),
}

# Extension code → function that builds the value from what was unpacked.
DECODERS: Final[dict[int, Callable[[Any], Any]]] = {
    TUPLE: tuple,
    SET: set,
    FROZENSET: frozenset,
    DATETIME: _datetime_of_text,
    DATE: dt.date.fromisoformat,
    TIMEDELTA: lambda parts: dt.timedelta(*parts),
    UUID_: lambda data: UUID(bytes=data),
    DECIMAL: Decimal,
    NODE: lambda parts: NodeInfo.from_json(
        dict(zip(("id", "host", "port"), parts, strict=True))
    ),
}
