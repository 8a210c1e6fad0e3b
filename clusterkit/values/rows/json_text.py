"""From JSON text to the bytes of a row, and back.

PostgreSQL's `jsonb` refuses NUL and lone surrogates, however JSON escapes them, and SQLite
ends a text at NUL. So a row has U+FFFD and four hexadecimal digits for such a character.
A U+FFFD that such digits follow by chance is written in the same way.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable

_ESCAPE: Final = "\ufffd"
_DIGITS: Final = "0000|d[89a-f][0-9a-f]{2}|fffd"
_NUL: Final = rb"\u0000"
_BACKSLASH: Final = rb"\\"
_ESCAPED_NUL: Final = f"{_ESCAPE}0000".encode()
_BY_CHANCE: Final = re.compile(f"{_ESCAPE}(?={_DIGITS})")
_SURROGATE: Final = re.compile(r"[\ud800-\udfff]")
_ESCAPED: Final = re.compile(f"{_ESCAPE}({_DIGITS})")
_PIECE: Final = re.compile(r".{1,65536}[0-9a-f]{0,4}", re.DOTALL)
"""A piece of a long text. It never ends within an escape."""


def bytes_of(text: str) -> bytes:
    """Return UTF-8 that both databases read as JSON."""
    if _ESCAPE in text:
        text = _replaced(_BY_CHANCE, _escape, text)
    try:
        data = text.encode()
    except UnicodeEncodeError:
        data = _replaced(_SURROGATE, _escape, text).encode()
    if r"\u0000" not in text:
        return data
    # A `u0000` behind an escaped backslash is text. So hide those as NUL, which JSON lacks.
    data = data.replace(_BACKSLASH, b"\0")
    data = data.replace(_NUL, _ESCAPED_NUL)
    return data.replace(b"\0", _BACKSLASH)


def plain_of(data: bytes, parse: Callable[[str], Any] = json.loads) -> Any:
    """Return the plain data in what `bytes_of` has returned.

    Raises:
        ValueError: The data is not JSON.
    """
    if _ESCAPE in (text := data.decode()):
        text = data.replace(_ESCAPED_NUL, _NUL).decode()
        text = _replaced(_ESCAPED, _unescape, text)
    return parse(text)


def _replaced(
    pattern: re.Pattern[str], replace: Callable[[re.Match[str]], str], text: str
) -> str:
    """Return `pattern.sub`, piece by piece, since that keeps an object for each match."""
    return _PIECE.sub(lambda piece: pattern.sub(replace, piece[0]), text)


def _escape(found: re.Match[str]) -> str:
    return f"{_ESCAPE}{ord(found[0]):04x}"


def _unescape(found: re.Match[str]) -> str:
    # A surrogate is not escaped for JSON, which would join two of them.
    return chr(int(found[1], 16))
