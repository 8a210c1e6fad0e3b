"""Advice for values that cannot be sent."""

from __future__ import annotations

import builtins
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ENDS_PROGRAM
from clusterkit.wire.class_codecs import conversion_of
from clusterkit.wire.messages import LEAVES

if TYPE_CHECKING:
    from collections.abc import Callable

_CONTAINERS: Final = (list, dict, tuple, set, frozenset)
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


def remedy(value: Any) -> str:
    """Return why a value cannot be sent, and what to send in its place."""
    kind = type(value)
    if kind is int:
        return "the integer has more than 64 bits; send str(value)"
    name = kind.__qualname__
    if hasattr(builtins, name) and kind.__module__ != "builtins":
        name = f"{kind.__module__}.{name}"  # numpy has a `bool` of its own
    unknown = f"{name} is not a type that can be sent"
    if conversion_of(kind) is not None:
        return f"{unknown}; register() it on both nodes"
    for base in kind.__mro__:
        if (base in LEAVES or base in _CONTAINERS) and _is_equal(value, base):
            return f"{name} is not plain {base.__name__}; send {base.__name__}(value)"
    if not hasattr(value, "__len__") and _is_equal(value, lambda value: value.item()):
        return f"{unknown}; send value.item()"  # a number of numpy
    return f"{unknown}; send plain data, or register() it on both nodes, with encode= and decode="


def _is_equal(value: Any, make: Callable[[Any], Any]) -> bool:
    """Return whether a conversion gives plain data that is equal to `value`."""
    try:
        plain = make(value)
        is_plain = type(plain) in LEAVES or type(plain) in _CONTAINERS
        return is_plain and bool(plain == value or value != value)  # noqa: PLR0124 - NaN
    except ENDS_PROGRAM:
        raise
    except BaseException:  # noqa: BLE001 - the type's own methods may raise anything
        return False
