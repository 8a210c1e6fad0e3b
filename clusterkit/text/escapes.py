"""Makes any text safe to show. All text passes `escaped` before a terminal or a log."""

from __future__ import annotations

import re
from typing import Final

MARGIN: Final = "    | "
"""Stands before the further lines of a text, so that none passes for a line of ours."""

_CONTROLS: Final = (
    r"[\x00-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff"
    r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]"  # Unicode's Bidi_Control
)
"""Not all that is unprintable: scripts and emoji need joiners and other spaces."""


def escaped(text: str, keep: str = "") -> str:
    r"""Return a text with escapes for what could control a terminal or forge a line.

    Those are control characters, separators of lines, controls of the writing direction
    and half characters. JSON without indentation stays JSON with the same values.

    >>> print(escaped("grün\x1b[2J\n\u202e"))
    grün\x1b[2J\n\u202e

    Args:
        text: Any text.
        keep: Control characters to leave as they are.
    """
    if text.isprintable():
        return text
    return re.sub(_CONTROLS, lambda c: c[0] if c[0] in keep else _escape(c[0]), text)


def _escape(control: str) -> str:
    # JSON has no \x, and has escaped all before the space itself.
    return repr(control)[1:-1] if control < " " else f"\\u{ord(control):04x}"


def continued(text: str) -> str:
    """Return a text `escaped`, with `MARGIN` before each line but the first."""
    return escaped(text, keep="\n").replace("\n", f"\n{MARGIN}")
