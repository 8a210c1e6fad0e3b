"""What is probably wrong with text that cannot be parsed.

A parser only says where it stopped. Most mistakes are few: a word processor has put in
its own quotes or spaces, or the text follows the rules of another language.
"""

from __future__ import annotations

import re
import unicodedata
from json import JSONDecodeError
from typing import Final

TYPOGRAPHIC: Final = "«»\u2018-\u201f"
"""The quotes that word processors put in place of straight ones, for a `[…]`."""

STRAIGHT: Final = 'it has typographic quotes; write straight ones, as in "text"'
"""What to do about them."""

FENCE: Final = "delete the fence of the code block"
"""What to do about the lines around code that was copied from a page in Markdown."""

_JSON: Final = (
    (f"[{TYPOGRAPHIC}]", STRAIGHT),
    ("```|~~~", FENCE),
    ("#|//|/\\*", "JSON has no comments; write one as a key with a text"),
    ("'", "text needs double quotes"),
    ("(True|TRUE)\\b", "write true, in small letters"),
    ("(False|FALSE)\\b", "write false, in small letters"),
    ("None\\b", "write null in place of None"),
    ("$", "it ends too early"),
)
"""Patterns for the text at which the parser of JSON has stopped."""

_IN_TEXT: Final = {
    "Unterminated string": 'a quote " is not closed',
    "Invalid control character": r"a line break in a text is written as \n, a tab as \t",
    "Invalid \\escape": "write a backslash twice",
}
"""Mistakes within a text, by how the parser's message begins."""


def odd_letter(text: str) -> str:
    """Return what to do about the first letter that looks like a space or like nothing.

    Returns:
        "" if there is none. Ordinary spaces, tabs and line feeds do not count.
    """
    for letter in text:
        if letter in " \t\n":
            continue
        if letter.isspace() or unicodedata.category(letter) in {"Cc", "Cf"}:
            name = unicodedata.name(letter, "control character").lower()
            remedy = "write an ordinary space" if letter.isspace() else "delete it"
            return f"it has a {name} (U+{ord(letter):04X}); {remedy}"
    return ""


def json_mistake(error: Exception) -> str:
    """Return what is probably wrong with text that is not JSON.

    Args:
        error: The error of the parser; it is what the function returns if the mistake
            is unknown.
    """
    if not isinstance(error, JSONDecodeError):
        return str(error)
    for begin, why in _IN_TEXT.items():
        if error.msg.startswith(begin):
            return why
    at = error.pos
    if error.msg.startswith("Illegal trailing comma"):  # 3.13 points at the comma
        at = len(error.doc) - len(error.doc[at + 1 :].lstrip())
    before, rest = error.doc[:at].rstrip(), error.doc[at:]
    if rest[:1] in {"}", "]"} and before.endswith(","):
        return f"delete the comma before {rest[0]}"
    known = (why for form, why in _JSON if re.match(form, rest))
    return odd_letter(rest[:1]) or next(known, error.msg)
