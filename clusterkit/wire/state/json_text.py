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
_NUL: Final = r"\u0000"
# An escaped backslash comes first, so that a `u0000` behind it stays text.
_TO_ESCAPE: Final = re.compile(rf"\\\\|\\u0000|[\ud800-\udfff]|{_ESCAPE}(?={_DIGITS})")
_ESCAPED: Final = re.compile(f"{_ESCAPE}({_DIGITS})")


def bytes_of(text: str) -> bytes:
    """Return UTF-8 that both databases read as JSON."""
    if _NUL not in text and _ESCAPE not in text:
        try:
            return text.encode()
        except UnicodeEncodeError:
            pass  # a surrogate, which is escaped below
    return _TO_ESCAPE.sub(_escape, text).encode()


def plain_of(data: bytes, parse: Callable[[str], Any] = json.loads) -> Any:
    """Return the plain data in what `bytes_of` has returned.

    Raises:
        ValueError: The data is not JSON.
    """
    text = data.decode()
    return parse(_ESCAPED.sub(_unescape, text) if _ESCAPE in text else text)


def _escape(found: re.Match[str]) -> str:
    text = found[0]
    if text == _NUL:
        return f"{_ESCAPE}0000"
    return text if len(text) > 1 else f"{_ESCAPE}{ord(text):04x}"


def _unescape(found: re.Match[str]) -> str:
    # A surrogate is not escaped for JSON, which would join two of them.
    return _NUL if found[1] == "0000" else chr(int(found[1], 16))
