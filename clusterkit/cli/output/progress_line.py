"""`ProgressLine`: one line on stderr that shows how far a long command has come."""

from __future__ import annotations

import sys
from shutil import get_terminal_size
from time import monotonic
from typing import Final

REDRAW: Final = 0.2
"""Seconds between two updates of the line."""

_BAR: Final = 30


class ProgressLine:
    """A line that replaces itself.

    Attributes:
        is_shown: Whether it is drawn; by default only on a terminal.
    """

    def __init__(self) -> None:
        self.is_shown = sys.stderr.isatty()
        self._drawn = 0  # columns
        self._due = 0.0

    def show(self, text: object) -> None:
        """Replace the line by a text, at most every `REDRAW` seconds."""
        if self.is_shown and (now := monotonic()) >= self._due:
            self._due = now + REDRAW
            self._draw(f"{text} ...")

    def show_bar(self, done: int, total: int, remark: str) -> None:
        """Show a progress bar."""
        self.show(
            f"[{'#' * (_BAR * done // total):{_BAR}}] {done:,} of {total:,}{remark}"
        )

    def close(self) -> None:
        """Erase the line, until the next `show`."""
        self._draw("")

    def _draw(self, text: str) -> None:
        if text or self._drawn:
            text = text[: get_terminal_size().columns - 1]
            sys.stderr.write(f"\r{text:{self._drawn}}\r")
            sys.stderr.flush()
            self._drawn = len(text)
