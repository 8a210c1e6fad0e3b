"""Tables with one line for each row, which drop columns on a narrow screen."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from prompt_toolkit.utils import get_cwidth

from clusterkit.cli.output.tables import NOTHING
from clusterkit.text.escapes import escaped

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

MIN_LAST: Final = 16
"""Width to which a text at the end of the line is cut before a column is dropped."""


class Column(NamedTuple):
    """A column. That with the highest `rank` is dropped first."""

    header: str
    rank: int
    is_number: bool = True


def grid(
    columns: Sequence[Column],
    rows: Sequence[Mapping[str, str]],
    width: int,
    keep: str = "",
) -> list[str]:
    """Return the header and a line for each row. The caller cuts their ends.

    Args:
        columns: Those for which no row has a cell are left out.
        rows: The cells by header; at least one row.
        width: Columns of the screen.
        keep: The header of a column that is dropped last.
    """
    cells = {
        c: [c.header, *(escaped(row.get(c.header) or NOTHING) for row in rows)]
        for c in columns
        if any(row.get(c.header) for row in rows)
    }
    last = columns[-1]
    widths = {
        c: min(max(map(width_of, texts)), MIN_LAST if c is last else max(width // 3, 8))
        for c, texts in cells.items()
    }
    while len(widths) > 2 and sum(widths.values()) + 2 * (len(widths) - 1) > width:
        del widths[max(widths, key=lambda c: 0 if c.header == keep else c.rank)]
    padded = [
        cells[c] if c is last else [_padded(text, c, room) for text in cells[c]]
        for c, room in widths.items()
    ]
    return ["  ".join(line).rstrip() for line in zip(*padded, strict=True)]


def width_of(text: str) -> int:
    """Return the columns that an escaped text takes."""
    # By character, since `get_cwidth` keeps each short text for ever.
    return len(text) if text.isascii() else sum(map(get_cwidth, text))


def cut(text: str, width: int) -> str:
    """Return as much of an escaped text as fits into `width` columns."""
    if width_of(text) <= width:
        return text
    text = text[:width]
    while text and width_of(text) >= width:
        text = text[:-1]
    return f"{text}…"


def _padded(text: str, column: Column, width: int) -> str:
    text = cut(text, width)
    space = " " * (width - width_of(text))
    return space + text if column.is_number else text + space
