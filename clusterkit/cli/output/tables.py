"""Tables of text that fit the width of the terminal."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from clusterkit.frozen import frozen
from clusterkit.text.units import span

if TYPE_CHECKING:
    from collections.abc import Sequence

NOTHING: Final = "-"
"""Shown where there is no value."""

_COLOURS: Final = (36, 33, 35, 32, 34, 31, 96, 93, 95, 92, 94, 91)


def span_cell(seconds: float | None) -> str:
    """Return an interval, or the sign for none."""
    return NOTHING if seconds is None else span(seconds)


def time_cell(moment: str | None) -> str:
    """Return a time in ISO 8601 and UTC in its short form; `NOTHING` for None."""
    return NOTHING if moment is None else moment.replace("+00:00", "Z")


def colour(text: str, number: int) -> str:
    """Return `text` with the terminal's escape codes for the colour of a node."""
    return f"\x1b[{_COLOURS[number % len(_COLOURS)]}m{text}\x1b[0m"


@frozen
class Style:
    """What the terminal can show.

    Attributes:
        colours: Whether to use colours.
        width: The number of columns; 0 for no limit.
    """

    colours: bool = False
    width: int = 0

    def room(self, taken: int = 0) -> int | float:
        """Return how many columns of a line are left beside `taken`."""
        return self.width - taken if self.width else inf

    def paint(self, text: str, number: int) -> str:
        """Return `text` in the colour of a node, given the node's number."""
        return colour(text, number) if self.colours else text

    def bold(self, text: str) -> str:
        """Return `text` in bold, as a heading."""
        return f"\x1b[1m{text}\x1b[0m" if self.colours else text


def table(
    headers: Sequence[str],
    rows: Sequence[Sequence[str]],
    style: Style,
    *,
    numbers: Sequence[str] = (),
) -> str:
    """Return rows as a table with headers.

    If the table is wider than the terminal, return each row as a list of its cells:
    broken lines would no longer form columns.

    Args:
        headers: The header of each column.
        rows: The cells of each row.
        style: What the terminal can show.
        numbers: Headers of the columns to align to the right.
    """
    widths = _widths(headers, rows)
    right = [header in numbers for header in headers]
    if not fits(headers, rows, style):
        return "\n".join(_listed(headers, row, style) for row in rows)

    def line(cells: Sequence[str]) -> str:
        padded = [
            cell.rjust(width) if to_right else cell.ljust(width)
            for cell, width, to_right in zip(cells, widths, right, strict=True)
        ]
        return "  ".join(padded).rstrip()

    return "\n".join([style.bold(line(headers)), *(line(row) for row in rows)])


def fits(headers: Sequence[str], rows: Sequence[Sequence[str]], style: Style) -> bool:
    """Return whether the terminal is wide enough for a table."""
    return sum(_widths(headers, rows)) + 2 * (len(headers) - 1) <= style.room()


def _widths(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> list[int]:
    lines = [headers, *rows]
    return [max(len(line[i]) for line in lines) for i in range(len(headers))]


def _listed(headers: Sequence[str], row: Sequence[str], style: Style) -> str:
    widest = max(map(len, headers))
    cells = [
        f"  {header:<{widest}}  {cell}"
        for header, cell in zip(headers[1:], row[1:], strict=True)
    ]
    return "\n".join([style.bold(row[0]), *cells])
