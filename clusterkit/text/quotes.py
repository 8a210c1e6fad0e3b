"""Trims the quotes and white space that come with a typed or pasted value."""

from __future__ import annotations

from typing import Final

_SPACES: Final = (*range(9, 14), *range(28, 33), 0x85, 0xA0, 0x1680, 0x2028, 0x2029)
_AROUND: Final = "".join(
    map(chr, (*_SPACES, *range(0x2000, 0x200E), 0x202F, 0x205F, 0x2060, 0x3000, 0xFEFF))
)
"""All white space, and the letters without a width that come with a copied text."""

_QUOTES: Final = {'"': '"', "'": "'", "“": "”", "„": "“", "\u2018": "\u2019", "«": "»"}


def trimmed(text: str) -> str:
    """Return text without white space, or a byte order mark, around it."""
    return text.strip(_AROUND)


def unquoted(text: str) -> str:
    """Return a typed value without quotes and white space around it.

    Files of environment variables are read in several ways, and some keep the quotes.
    """
    bare = text.strip(_AROUND)
    inner = bare[1:-1]
    if len(bare) > 1 and _QUOTES.get(bare[0]) == bare[-1] and bare[0] not in inner:
        return inner.strip(_AROUND)
    return bare
