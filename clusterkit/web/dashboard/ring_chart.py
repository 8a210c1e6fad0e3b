"""The geometry of the ring: an arc for each node's share, and a band of its positions.

A place on the ring is a turn from 0 to 1, clockwise from the top.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from itertools import groupby
from math import cos, sin, tau
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.core.hash_ring_index import node_points, point_of, point_text
from clusterkit.errors import RingError
from clusterkit.node.commands.ring_shares import WHOLE, place

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from clusterkit.core import HashRing
    from clusterkit.node.node import ClusterNode
    from clusterkit.node.overview.snapshot import MemberRow

SLICES: Final = 720
"""Parts of the band, each about a pixel wide. A ring may have far more positions."""

_LABELS, _SHARES, _BAND = 140, 108, 85  # radii


class Arc(NamedTuple):
    """The share of a member: its SVG path, and where its label stands."""

    member: MemberRow
    path: str
    label: str


class Location(NamedTuple):
    """Where a key lies; its living owners in order, or why it has none."""

    turn: float
    owners: tuple[str, ...]
    problem: str = ""


class Band:
    """The owner of each slice of a ring."""

    def __init__(self, ring: HashRing) -> None:
        self.ring = ring
        positions = ring.positions()
        middles = ((i + 0.5) / SLICES * WHOLE for i in range(SLICES) if positions)
        found = (bisect_right(positions, m, key=lambda p: place(p[0])) for m in middles)
        self._runs = list(_runs(positions[i % len(positions)][1].id for i in found))

    def paths(self, classes: Mapping[str, str]) -> dict[str, str]:
        """Return an SVG path for each CSS class, given the class of each node."""
        paths: dict[str, str] = defaultdict(str)
        for name, path in self._runs:
            paths[classes.get(name, "")] += path
        return paths

    def path_of(self, name: str) -> str:
        """Return the SVG path of one node, with the parts thinner than a slice."""
        points = node_points(name, min(self.ring.weight(name) or 0, SLICES))
        slices = {place(point_text(point)) * SLICES // WHOLE for point in points}
        thin = (_arc(_BAND, i / SLICES, (i + 1) / SLICES) for i in sorted(slices))
        return "".join((*thin, *(path for owner, path in self._runs if owner == name)))


def arcs(members: Iterable[MemberRow]) -> Iterator[Arc]:
    """Yield an arc for each member, as long as its share of all keys."""
    start = 0.0
    for member in members:
        end, gap = start + member.share, min(0.002, member.share / 8)
        path = _arc(_SHARES, start + gap, end - gap)
        yield Arc(member, path, _point(_LABELS, (start + end) / 2))
        start = end


def locate(node: ClusterNode, key: str, kind: str) -> Location:
    """Return where a key lies; with a `kind`, the owner is the host of that entity."""
    turn = place(point_text(point_of(key))) / WHOLE
    try:
        owners = (node.owner(key, kind=kind),) if kind else node.owners(key)
    except RingError as error:
        return Location(turn, (), str(error))
    return Location(turn, tuple(owner.id for owner in owners))


def _runs(owners: Iterable[str]) -> Iterator[tuple[str, str]]:
    start = 0
    for name, run in groupby(owners):
        end = start + len(list(run))
        yield name, _arc(_BAND, start / SLICES, end / SLICES)
        start = end


def _arc(radius: int, start: float, end: float) -> str:
    # SVG cannot draw a full circle as one arc.
    parts = int((end - start) * 4) + 1
    stops = (start + (end - start) * (i + 1) / parts for i in range(parts))
    curves = "".join(f"A{radius} {radius} 0 0 1 {_point(radius, s)}" for s in stops)
    return f"M{_point(radius, start)}{curves}"


def _point(radius: int, turn: float) -> str:
    return f"{radius * sin(turn * tau):.1f} {-radius * cos(turn * tau):.1f}"
