"""What is probably wrong with JSON or TOML that cannot be parsed.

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

_FENCE: Final = "delete the fence of the code block"
"""What to do about the lines around code that was copied from a page in Markdown."""

_JSON: Final = (
    (f"[{TYPOGRAPHIC}]", STRAIGHT),
    ("```|~~~", _FENCE),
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

_TOML_TEXT: Final = re.compile(r""""(?:[^"\\\n]|\\[^\n])*"|'[^'\n]*'|\#[^\n]*""")
"""Strings and comments of TOML, where everything is allowed."""

_TOML: Final = (
    (f"[{TYPOGRAPHIC}]", STRAIGHT),
    (r"^\s*(```|~~~)", _FENCE),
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
"""Patterns for a TOML statement without its texts and comments; the first that fits counts."""

_BACKSLASH: Final = re.compile(r'"(?:[^"\\\n]|\\[btnfr"\\uU])*\\[^btnfr"\\uU]')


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


def toml_mistake(statement: str) -> str:
    """Return what is probably wrong with a statement of TOML; "" if that is unknown.

    The value is never quoted: somebody may have written a secret there.
    """
    if _BACKSLASH.search(statement):
        return r"write a backslash twice, or the text in single quotes, as in 'a\b'"
    bare = _TOML_TEXT.sub(lambda found: '""' * (found[0][0] != "#"), statement).strip(
        "\n"
    )
    known = (text for form, text in _TOML if re.search(form, bare))
    return odd_letter(bare) or next(known, "")
