"""Text that tries to control a terminal or to forge a line, and the check for it."""

import re
import unicodedata

FORGED = "ERROR:clusterkit:forged"
READABLE = "grün 日本\u3000語 שלום می\u200cخواهم 👩\u200d💻"  # noqa: RUF001
HOSTILE = f"\x1b]0;x\x07\x1b[8m\x9b2J\x7f\u202e\u2066\u2028\x85\r\n{FORGED} {READABLE}"

_DIRECTIONS = {"LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"}
_MARKS = "\u061c\u200e\u200f"


def is_control(character):
    return (
        unicodedata.category(character) in {"Cc", "Cs", "Zl", "Zp"}
        or unicodedata.bidirectional(character) in _DIRECTIONS
        or character in _MARKS
    )


def assert_is_only_text(shown):
    """Fail if a text has controls besides line ends, bold and colours, or a forged line."""
    plain = re.sub(r"\x1b\[(0|1|[39][1-6])m", "", shown)
    assert {c for c in plain if is_control(c)} <= {"\n"}, ascii(shown)
    assert not re.search(rf"(?m)^\s*{FORGED}", plain), ascii(shown)
