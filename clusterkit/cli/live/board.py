"""The state behind a screen: what keys do to it, and its lines. It does no I/O."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Final, NamedTuple

from clusterkit.cli.live.grid import cut, grid
from clusterkit.cli.live.page import ACTOR_COLUMNS, NODE_COLUMNS
from clusterkit.text.escapes import escaped

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.cli.live.grid import Column
    from clusterkit.cli.live.page import LivePage, LiveRow

SORTS: Final = {
    "rate": "MSG/S",
    "mailbox": "MAILBOX",
    "time": "TIME",
    "busy": "BUSY",
    "restarts": "RESTARTS",
    "name": "ACTOR",
}
"""The column of each order."""

MAX_FILTER: Final = 100
MIN_FOR_BOTH: Final = 6
"""Lines that the two tables need together."""

_SEARCHED: Final = ("ACTOR", "NODE", "TYPE", "STATE")


class Line(NamedTuple):
    """A line, and its style as prompt_toolkit writes it."""

    text: str
    style: str = ""


class Board:
    """Shows the latest page, sorted by a key of `SORTS` and filtered by words.

    Attributes:
        page: The latest page.
        problem: Why no newer one arrives; "" if all is well.
        is_closed: Whether the user has quit.
    """

    def __init__(self, page: LivePage, sort: str = "rate", words: str = "") -> None:
        self.page = page
        self.problem = ""
        self.is_closed = False
        self._sort = sort
        self._filter = words
        self._paused: LivePage | None = None
        self._is_typing = self._only_nodes = False
        self._first = self._room = 0

    def __repr__(self) -> str:
        return f"<Board by {self._sort} filter={self._filter!r}>"

    def press(self, key: str) -> None:
        """Handle a character, or a key by its name in prompt_toolkit."""
        steps = {"down": 1, "pagedown": self._room, "end": sys.maxsize}
        steps |= {"up": -1, "pageup": -self._room, "home": -self._first}
        if key in steps:
            self._first = max(0, self._first + steps[key])
        elif key == "escape":
            self._filter, self._is_typing = "", False
        elif self._is_typing:
            self._type(key)
        elif key in {"q", "c-d"}:
            self.is_closed = True
        elif key in {"p", " "}:
            self._paused = None if self._paused else self.page
        elif key == "/":
            self._is_typing = True
        elif key == "n" and self.page.nodes:
            self._only_nodes, self._first = not self._only_nodes, 0
        elif key in {"s", "right", "left"}:
            names = [n for n in SORTS if self.page.nodes or n not in {"time", "busy"}]
            at = names.index(self._sort) + (-1 if key == "left" else 1)
            self._sort, self._first = names[at % len(names)], 0

    def _type(self, key: str) -> None:
        self._first = 0
        if key in {"c-m", "c-j"}:
            self._is_typing = False
        elif key in {"c-h", "c-u"}:
            self._filter = self._filter[:-1] if key == "c-h" else ""
        elif len(key) == 1:
            self._filter = (self._filter + key)[:MAX_FILTER]

    def text(self, width: int) -> str:
        """Return the whole page as plain text; a `width` of 0 is no limit."""
        width, page = width or sys.maxsize, self.page
        lines = [Line(page.title), *self._body(page, width, sys.maxsize)]
        return "\n".join(cut(escaped(line.text), width) for line in lines)

    def lines(self, width: int, height: int) -> list[Line]:
        """Return exactly the lines of a screen."""
        page = self._paused or self.page
        head = [Line(f"PAUSED · {page.title}" if self._paused else page.title, "bold")]
        if self.problem:
            head.append(Line(f"trying again: {self.problem}", "bold ansired"))
        room = max(0, height - len(head) - 1)
        body = [*self._body(page, width, room), *[Line("")] * room][:room]
        lines = [*head, *body, Line(self._keys(), "bold")][:height]
        return [Line(cut(escaped(text), width), style) for text, style in lines]

    def _keys(self) -> str:
        if self._is_typing:
            return f"filter: {self._filter}_  (Enter keeps it, Esc clears it)"
        keys = [
            "q quit",
            f"s sort: {self._sort}",
            f"/ filter: {self._filter}" if self._filter else "/ filter",
            "p go on" if self._paused else "p pause",
        ]
        if self.page.nodes:
            keys.append("n actors" if self._only_nodes else "n nodes")
        return "  ".join([*keys, "↑↓ scroll"])

    def _body(self, page: LivePage, width: int, room: int) -> list[Line]:
        lead = [Line(text, "ansired" if is_bad else "") for text, is_bad in page.lead]
        lead += [Line("")] if lead else []
        return lead + self._tables(page, width, room - len(lead))

    def _tables(self, page: LivePage, width: int, room: int) -> list[Line]:
        if self._only_nodes:
            nodes = self._sorted(page.nodes)
            return self._scrolled(NODE_COLUMNS, nodes, "nodes", 0, (width, room))
        lines = []
        if page.nodes and room >= MIN_FOR_BOTH:
            nodes, most, more = list(page.nodes), room // 2 - 2, ""
            if len(nodes) > most:
                more = f"{len(nodes) - most} more; n lists all nodes"
                nodes = sorted(nodes, key=lambda row: not row.is_alarming)[:most]
            lines = [*self._table(NODE_COLUMNS, nodes, width), Line(more)]
        actors, size = self._sorted(page.actors), (width, room - len(lines))
        return lines + self._scrolled(
            ACTOR_COLUMNS, actors, "actors", page.left_out, size
        )

    def _sorted(self, rows: Sequence[LiveRow]) -> list[LiveRow]:
        """Return the rows that have all words of the filter, in order."""
        words, header = self._filter.casefold().split(), SORTS[self._sort]
        found = [row for row in rows if all(word in _names(row) for word in words)]
        return sorted(found, key=lambda row: (-row.numbers.get(header, 0), _names(row)))

    def _scrolled(
        self,
        columns: Sequence[Column],
        rows: list[LiveRow],
        what: str,
        left_out: int,
        size: tuple[int, int],
    ) -> list[Line]:
        width, room = size
        self._room = max(1, room - (2 if left_out or len(rows) >= room else 1))
        self._first = first = max(0, min(self._first, len(rows) - self._room))
        shown, notes = rows[first : first + self._room], []
        if not rows:
            notes.append(
                f"no {what} match the filter" if self._filter else f"no {what}"
            )
        elif len(shown) < len(rows):
            notes.append(f"{first + 1} to {first + len(shown)} of {len(rows)} {what}")
        if left_out:
            notes.append(f"{left_out} quieter ones are left out")
        lines = self._table(columns, shown, width) if shown else []
        return [*lines, Line("; ".join(notes))] if notes else lines

    def _table(
        self, columns: Sequence[Column], rows: list[LiveRow], width: int
    ) -> list[Line]:
        header, *texts = grid(
            columns, [row.cells for row in rows], width, SORTS[self._sort]
        )
        styles = ["ansired" if row.is_alarming else "" for row in rows]
        return [Line(header, "reverse"), *map(Line, texts, styles)]


def _names(row: LiveRow) -> str:
    return " ".join(row.cells.get(header, "") for header in _SEARCHED).casefold()
