"""A picture of the ring in characters: which node owns which part of the circle.

The circle is the hash ring, clockwise from the top. Each character is the mark of the
node that owns that point. The positions of the nodes follow from their ids and weights,
so the picture needs nothing else.
"""

from __future__ import annotations

from bisect import bisect_right
from math import cos, pi, sin
from string import ascii_lowercase, ascii_uppercase
from typing import TYPE_CHECKING, Any, Final

from clusterkit.core import HashRing
from clusterkit.names import NodeInfo
from clusterkit.node.commands.ring_shares import WHOLE, place

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from clusterkit.cli.output.tables import Style

RADIUS: Final = 8
"""Radius of the circle in lines. A character is about twice as high as wide, so it is
twice as many columns."""

POINTS: Final = 72
"""Number of points on the circle; as many characters fit around it."""

WIDTH: Final = 4 * RADIUS + 1
"""Width of the picture in columns."""

BAR: Final = 30
"""Width in columns of a bar for 100 %."""

MIN_BAR: Final = 8
"""Bars are drawn only if this many columns are left for them."""


_MARKS: Final = ascii_lowercase + ascii_uppercase
_MANY: Final = "*"


def ring_picture(rows: Sequence[Mapping[str, Any]], style: Style) -> str:
    """Return the result of `ring`: the circle, and a line for each node's share."""
    if not rows:
        return "the ring is empty"
    weights = {row["id"]: row["weight"] for row in rows}
    mark, widest = marks(weights), max(map(len, weights))
    lines = [
        f"{mark[row['id']]} {row['id'].ljust(widest)}  {row['weight']:>6}  "
        f"{percent(row['share']):>7}"
        for row in rows
    ]
    room = style.room(max(map(len, lines)) + 2)
    if room >= MIN_BAR:
        whole = int(min(room, BAR))
        bars = [bar(row["share"], whole) for row in rows]
        lines = [f"{line}  {drawn}" for line, drawn in zip(lines, bars, strict=True)]
    painted = [style.paint(line, number) for number, line in enumerate(lines)]
    if style.room() < WIDTH:
        return "\n".join(painted)
    return "\n".join([draw(weights, style.paint), "", *painted])


def percent(share: float) -> str:
    """Return a share from 0 to 1 as a percentage."""
    return f"{share:.1%}".replace("%", " %")


def marks(names: Iterable[str]) -> dict[str, str]:
    """Return the character for each node, in the given order.

    There are 52 characters; all further nodes get a `*`.

    >>> marks(["bar", "foo"])
    {'bar': 'a', 'foo': 'b'}
    """
    found = dict.fromkeys(names, _MANY)
    return {**found, **dict(zip(found, _MARKS, strict=False))}


def bar(share: float, whole: int = BAR) -> str:
    """Return a bar for a share; at least a thin line.

    Args:
        share: The share, from 0 to 1.
        whole: Width in columns of a bar for 100 %.

    >>> bar(0.1), bar(0.001)
    ('▇▇▇', '▏')
    """
    return "▇" * round(share * whole) or "▏"


def draw(
    weights: Mapping[str, int], paint: Callable[[str, int], str] = lambda text, _: text
) -> str:
    """Return the picture, with 2 * `RADIUS` + 1 lines.

    Args:
        weights: The weight of each node by its id; at least one.
        paint: Colours a character, given the number of its node.
    """
    canvas = [[" "] * WIDTH for _ in range(2 * RADIUS + 1)]
    mark = marks(weights)
    number = {name: index for index, name in enumerate(weights)}
    for index, owner in enumerate(owners(weights, POINTS)):
        angle = 2 * pi * index / POINTS
        row = round(RADIUS - RADIUS * cos(angle))
        column = round(2 * RADIUS + 2 * RADIUS * sin(angle))
        canvas[row][column] = paint(mark[owner], number[owner])
    _write(canvas, f"{len(weights)} node{'s' * (len(weights) != 1)}")
    return "\n".join("".join(line).rstrip() for line in canvas)


def owners(weights: Mapping[str, int], n: int) -> list[str]:
    """Return the owners of `n` points, evenly spaced around the ring."""
    nodes = {NodeInfo(name, "-", 1): weight for name, weight in weights.items()}
    positions = HashRing.of(nodes).positions()
    places = [place(point) for point, _ in positions]
    found = []
    for index in range(n):
        at = bisect_right(places, index * WHOLE // n) % len(places)
        found.append(positions[at][1].id)
    return found


def _write(canvas: list[list[str]], text: str) -> None:
    """Write `text` into the centre of the picture."""
    line = canvas[len(canvas) // 2]
    start = (len(line) - len(text)) // 2
    line[start : start + len(text)] = text
