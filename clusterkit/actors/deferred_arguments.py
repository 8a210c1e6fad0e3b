"""`DeferredArguments`: the arguments of a cast that stay encoded until its handler begins.

All subscribers of a channel get a message in one pass of the event loop, before any of their
handlers runs. If the casts held decoded values, all those copies would exist at once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeAlias

from clusterkit.wire.messages import ARGS, KWARGS

if TYPE_CHECKING:
    from collections.abc import Callable

Decoded: TypeAlias = tuple[list[Any], dict[str, Any]] | None
"""Positional and keyword arguments; None if the cast has been dropped instead."""


class DeferredArguments(dict[str, Any]):
    """Stands in a record in place of its keyword arguments, and stays empty.

    It is true all the same, so the shortcut of the message loop leaves the cast to `dispatch`.

    Attributes:
        decode: Returns a new copy of all arguments, which fit the handler. If they do not, it
            counts and logs the cast as dropped.
    """

    __slots__ = ("decode",)

    def __init__(self, decode: Callable[[], Decoded]) -> None:
        self.decode = decode

    def __bool__(self) -> bool:
        return True


def fill_in(record: list[Any]) -> bool:
    """Put deferred arguments into their record; return False if that has dropped the cast."""
    if type(record[KWARGS]) is DeferredArguments:
        if (decoded := record[KWARGS].decode()) is None:
            return False
        record[ARGS], record[KWARGS] = decoded[0], decoded[1] or None
    return True
