"""Forwarding addresses of keys: the hosts that recently got a key or asked for it.

A host that looks up a key asks the other hosts. Meanwhile the key may move from a host that
has not answered yet to one that has. The first host then answers with a forwarding
address, so the second one is asked again.
"""

from __future__ import annotations

from itertools import count
from typing import Final

ADDRESS_LIFETIME: Final = 15.0
"""Seconds for which a forwarding address is kept at least; at most twice as long."""


class Forwarding:
    """The forwarding addresses of one host. Each has a number, so it is followed once."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._new: dict[str, dict[str, int]] = {}
        self._old: dict[str, dict[str, int]] = {}

    def __repr__(self) -> str:
        return f"<Forwarding of {len(self._new) + len(self._old)} keys>"

    def add(self, name: str, node: str) -> None:
        """Note that an entity may be on a node from now on."""
        self._new.setdefault(name, {})[node] = next(self._numbers)

    def addresses(self, name: str) -> dict[str, int]:
        """Return the nodes on which an entity may be, each with its address's number."""
        return self._old.get(name, {}) | self._new.get(name, {})

    def expire(self) -> None:
        """Forget the addresses from before the last call, once in `ADDRESS_LIFETIME`."""
        self._old, self._new = self._new, {}
