"""Texts as cells of a screen: measured in columns, and cut to fit."""

from __future__ import annotations

from prompt_toolkit.utils import get_cwidth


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
