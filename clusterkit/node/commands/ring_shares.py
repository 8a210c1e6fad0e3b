"""The share of all keys that each node owns, computed from the positions on the ring.

Positions and keys are SHA-256 hashes in base64, compared as text. That order differs
from the order of the hashes. But each character is equally likely, so the text is
distributed evenly if it is read as a number, whose digits are the ranks of the
characters.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.core import HashRing

_RANKS: Final = {
    character: rank
    for rank, character in enumerate(
        "+/0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
    )
}
_DIGITS: Final = 8
WHOLE: Final = 64**_DIGITS
"""Length of the whole ring; far more than there can be positions."""


def place(point: str) -> int:
    """Return a position on the ring as a number from 0 to `WHOLE` - 1.

    >>> place("++++++++++++") == 0, place("zzzzzzzzzzzz") == WHOLE - 1
    (True, True)
    """
    number = 0
    for character in point[:_DIGITS]:
        number = number * 64 + _RANKS[character]
    return number


def shares(ring: HashRing) -> dict[str, float]:
    """Return the fraction of all keys that each node owns, by the node's name.

    A position owns the keys between the previous position and itself. The fractions
    add up to 1, unless the ring is empty.
    """
    arcs = dict.fromkeys(ring.weights(), 0)
    positions = ring.positions()
    if not positions:
        return {}
    before = place(positions[-1][0]) - WHOLE
    for point, node in positions:
        here = place(point)
        arcs[node.id] += here - before
        before = here
    return {name: arc / WHOLE for name, arc in arcs.items()}
