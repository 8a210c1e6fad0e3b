"""Turns instances of subclasses, such as asyncpg's `UUID`, into values of their base."""

from __future__ import annotations

from contextlib import suppress
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

if TYPE_CHECKING:
    from collections.abc import Callable

_COPIES: Final[dict[type, Callable[[Any], Any]]] = {
    str: str.__str__,
    int: int.__index__,
    UUID: lambda value: UUID(int=value.int),
    Decimal: Decimal,
    # freezegun replaces the names of these two in each module, so they are bound here.
    datetime: partial(lambda c, v: c.combine(c.date(v), c.timetz(v)), datetime),
    date: partial(lambda c, v: c(v.year, v.month, v.day), date),
}
_BASES: Final = tuple(_COPIES)

_LIBRARIES: Final = ("django.", "sqlalchemy.")
"""Libraries whose subclasses add only attributes for rendering, which may be dropped."""

_PLAIN: Final[dict[type, Callable[[Any], Any]]] = {
    str: str.__str__,
    int: int.__index__,
    float: float.__float__,
    bytes: bytes.__bytes__,
}


def plain_member(value: object) -> str | int | float | bytes | None:
    """Return the text or number that a member of an enum is, None for all else.

    Members of an `IntEnum`, a `StrEnum` and a `(str, Enum)` are equal to it.
    """
    if isinstance(value, Enum):
        for kind, plain in _PLAIN.items():
            if isinstance(value, kind):
                return plain(value)  # type: ignore[no-any-return]
    return None


def as_base(value: Any) -> Any:
    """Convert an instance of a subclass to `str`, `int`, `UUID`, `Decimal` or a date.

    A member of an enum becomes its `plain_member`. Any other value is returned unchanged. So
    are a `bool`, and an instance that holds more than its base can, such as an attribute.
    """
    cls = type(value)
    if issubclass(cls, Enum):
        return value if (plain := plain_member(value)) is None else plain
    if cls in _COPIES or not issubclass(cls, _BASES) or cls is bool:
        return value
    base = next(each for each in cls.__mro__ if each in _COPIES)
    with suppress(Exception):  # the methods of the subclass may raise anything
        plain = _COPIES[base](value)
        is_equal = value == plain or (base is Decimal and plain.is_nan())
        if is_equal and (
            cls.__module__.startswith(_LIBRARIES)
            or _attributes(value) <= _attributes(plain)
        ):
            return plain
    return value


def _attributes(value: Any) -> set[str]:
    state: Any = object.__getstate__(value)  # with slots, it is a pair of maps
    parts = state if type(state) is tuple else [state]
    return {name for part in parts for name in part or ()}
