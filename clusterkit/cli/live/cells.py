"""Texts and numbers as cells of a screen: short, and of a known width."""

from __future__ import annotations

from prompt_toolkit.utils import get_cwidth

from clusterkit.cli.output.tables import NOTHING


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


def amount(value: float) -> str:
    """Return a count or a rate in a few characters, as `12.3k`."""
    for size, unit in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if value >= 10 * size:
            return f"{value / size:.1f}{unit}"
    return f"{value:.1f}" if 0 < value < 10 and type(value) is float else f"{value:.0f}"


def duration(seconds: float | None) -> str:
    """Return a time with the unit that suits it."""
    if seconds is None:
        return NOTHING
    for size, unit in ((86400, "d"), (3600, "h"), (60, "min"), (1, "s"), (1e-3, "ms")):
        if seconds >= size:
            return f"{amount(seconds / size)} {unit}"
    return f"{seconds * 1e6:.0f} µs"
