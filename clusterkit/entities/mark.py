"""`Mark`: what a host that shuts down leaves in the store for one key; see `keeper`."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, NamedTuple

from clusterkit.entities.handover.protocol import is_timer
from clusterkit.values.packed.headers import pack, unpack

TICKS: Final = b"\xc3"
"""The mark of a ticker without one-off timers: the encoded `True`."""


class Mark(NamedTuple):
    """The value of a mark's row.

    Attributes:
        ticks: Whether the entity is a ticker.
        version: The version of the state to which the timers belong; 0 if there is no state.
        timers: The one-off timers as in a `Transfer`, but with seconds since 1970 on the
            store's clock.
    """

    ticks: bool
    version: int
    timers: list[Any]

    def encoded(self) -> bytes:
        """Return it as the store has it."""
        return pack([*self])


def read_mark(data: bytes) -> Mark | None:
    """Return the mark in a row; None if it is damaged."""
    if data == TICKS:
        return Mark(ticks=True, version=0, timers=[])
    with suppress(ValueError, TypeError):
        match unpack(data):
            case [bool(ticks), int(version), list(timers), *_]:
                if all(map(is_timer, timers)):
                    return Mark(ticks, version, timers)
    return None
