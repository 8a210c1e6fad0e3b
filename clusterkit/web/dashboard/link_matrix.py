"""The links between the members, as the dashboard's matrix, map and list."""

from __future__ import annotations

from collections import defaultdict
from math import ceil, sqrt
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from clusterkit.node.overview.snapshot import LinkRow, Snapshot
    from clusterkit.web.dashboard.choices import Choices

MAX_SIDE: Final = 50
"""Most rows of the map. In a larger cluster a row stands for several nodes."""

_SHADES: Final = ("h1", "h2", "h3", "h4", "bad")
_BROKEN: Final = frozenset({"down", "given_up"})


class LinkMatrix:
    """The links of a snapshot as a matrix: a row for each sender, a column for each peer.

    Attributes:
        names: The members, in the order of rows and columns.
        links: The links by sender and peer.
        left_out: Number of links that were too quiet to be reported.
        group: Number of members in one row of the map.
        side: Number of rows of the map.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        reports = {m.name: m.report for m in snapshot.members if m.report}
        self.names = [member.name for member in snapshot.members]
        self.links = {(n, x.peer): x for n, r in reports.items() for x in r.links}
        self.left_out = sum(report.links_left_out for report in reports.values())
        self.group = ceil(len(self.names) / MAX_SIDE) or 1
        self.side = ceil(len(self.names) / self.group)
        # At least 1 kB/s, so that heartbeats alone do not look like heavy traffic.
        self._top = max([1000.0, *(x.traffic.sent_bytes for x in self.links.values())])

    def shade(self, link: LinkRow) -> str:
        """Return the CSS class of a link: by its traffic, unless it is broken."""
        return _SHADES[self._level(link)]

    def paths(self) -> dict[str, str]:
        """Return the map as an SVG path for each shade; a cell shows its worst link."""
        index = {name: i // self.group for i, name in enumerate(self.names)}
        cells: dict[tuple[int, int], int] = {}
        for (name, peer), link in self.links.items():
            if peer in index:
                cell = index[peer], index[name]
                cells[cell] = max(cells.get(cell, 0), self._level(link))
        paths: dict[str, str] = defaultdict(str)
        for (x, y), level in cells.items():
            paths[_SHADES[level]] += f"M{x} {y}h1v1h-1z"
        return paths

    def ranked(self, choices: Choices) -> list[tuple[str, LinkRow]]:
        """Return the chosen links with their senders: broken ones, then the busiest."""
        rows = [
            (name, link)
            for (name, peer), link in self.links.items()
            if choices.node in {"", name, peer}
            and choices.matches(name, peer, link.state)
        ]
        rows.sort(key=lambda r: (r[1].state not in _BROKEN, -r[1].traffic.sent_bytes))
        return rows

    def _level(self, link: LinkRow) -> int:
        if link.state in _BROKEN:
            return _SHADES.index("bad")
        return round(3 * sqrt(max(link.traffic.sent_bytes, 0) / self._top))
