"""Forwarding addresses of keys: the hosts that lately got a key or asked for it.

A host that looks up a key asks the others one by one, while the key may move from
one that it has not asked to one that it has. A lead sends it back there.
"""

from __future__ import annotations

from itertools import count
from typing import Final

KEPT_FOR: Final = 15.0
"""Seconds for which a lead is kept at least; at most twice as long."""


class Forwarding:
    """The leads that one host has. Each has a number, so that it is followed once."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._new: dict[str, dict[str, int]] = {}
        self._old: dict[str, dict[str, int]] = {}

    def __repr__(self) -> str:
        return f"<Forwarding of {len(self._new) + len(self._old)} keys>"

    def add(self, name: str, node: str) -> None:
        """Note that an entity may be on a node from now on."""
        self._new.setdefault(name, {})[node] = next(self._numbers)

    def leads(self, name: str) -> dict[str, int]:
        """Return the nodes on which an entity may be, each with its lead's number."""
        return self._old.get(name, {}) | self._new.get(name, {})

    def expire(self) -> None:
        """Forget the leads from before the last call; call it every `KEPT_FOR`."""
        self._old, self._new = self._new, {}
