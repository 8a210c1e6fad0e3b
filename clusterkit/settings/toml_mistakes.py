"""What is probably wrong with a statement that is not TOML.

The value is never quoted: somebody may have written a secret there.
"""

from __future__ import annotations

import re
from typing import Final

from clusterkit.text.syntax_hints import FENCE, STRAIGHT, TYPOGRAPHIC, odd_letter

_TEXT: Final = re.compile(r""""(?:[^"\\\n]|\\[^\n])*"|'[^'\n]*'|\#[^\n]*""")
"""Strings and comments, where everything is allowed."""

_CAUSES: Final = (
    (f"[{TYPOGRAPHIC}]", STRAIGHT),
    (r"^\s*(```|~~~)", FENCE),
    (r"^\s*>", "delete the > before the text, which marks a quoted mail"),
    (r"^\s*(;|//)|\s(;|//)", "a comment begins with #"),
    (r"=\s*$", "the value is missing"),
    (r"=\s*(True|TRUE|[Yy]es|YES|[Oo]n|ON)\s*$", "write true, in small letters"),
    (r"=\s*(False|FALSE|[Nn]o|NO|[Oo]ff|OFF)\s*$", "write false, in small letters"),
    (r"=\s*(None|null|nil)\s*$", "leave the key out if it has no value"),
    (
        r"=\s*[-+]?\d+(,\d+)+\s*$",
        "a number has no comma; decimals follow a point, as in 2.5",
    ),
    (r"^\s*[\w.-]+\s*:", "write = in place of : between key and value"),
    (r"^\s*[\w.-]+\s*$", "the key has no value; write it as key = value"),
    (
        r"""=\s*(?![-+_\d]+\s*$)[^]["'{}=\s][^]["'{}=]*$""",
        'text needs quotes, as in "text"',
    ),
)
"""Patterns for a statement without its texts and comments; the first that fits counts."""

_BACKSLASH: Final = re.compile(r'"(?:[^"\\\n]|\\[btnfr"\\uU])*\\[^btnfr"\\uU]')


def cause(statement: str) -> str:
    """Return what is probably wrong with a statement; "" if that is unknown."""
    if _BACKSLASH.search(statement):
        return r"write a backslash twice, or the text in single quotes, as in 'a\b'"
    bare = _TEXT.sub(lambda found: '""' * (found[0][0] != "#"), statement).strip("\n")
    known = (text for form, text in _CAUSES if re.search(form, bare))
    return odd_letter(bare) or next(known, "")
