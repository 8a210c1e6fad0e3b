"""Tells from the text of an application's SQL whether it writes, or ends a transaction."""

from __future__ import annotations

import re
from typing import Final

from clusterkit.errors import ConfigError

MUST_NOT_COMMIT: Final = (
    "a function that ExactlyOnce runs must not commit, so its SQL was rolled back; call "
    "flush() instead, or nothing. On SQLite, use execute() in place of executescript()"
)
MUST_NOT_ROLL_BACK: Final = (
    "a function that ExactlyOnce runs must not roll back; raise an exception of your own "
    "instead, or use a savepoint. If it has rolled back on the driver, its later SQL may "
    "have committed, so check that before a retry"
)

_NO_KEYWORDS: Final = re.compile(
    r"""(?is)'[^']*'|"[^"]*"|`[^`]*`|--[^\n]*|/\*.*?\*/|\bfor\s+(no\s+key\s+)?update\b"""
    r"|(\$(?!\d)\w*\$).*?\2|%\(\w+\)s|\.\w+|\bas\s+(update|delete)\b"
)
_WRITE: Final = re.compile(
    r"(?i)\b(into|update|delete)\b|(^|;)[\s(]*(?!(select|with|values|table|show|explain"
    r"|set|reset|pragma|begin|savepoint|release|rollback|declare|fetch|move|close"
    r"|copy\b[^;]*\bto\s+stdout)\b)\w"
)
_END: Final = re.compile(
    r"(?is)(?>\s|--[^\n]*|/\*.*?\*/)*(?:(commit|end)|abort|rollback(?!.*\bto\b))\b"
)


def is_write(sql: str) -> bool:
    """Return whether SQL may write. It cannot see into the functions that a select calls."""
    return bool(_WRITE.search(_NO_KEYWORDS.sub(" ", sql)))


def refuse_end(sql: str) -> None:
    """Raise a `ConfigError` if a statement commits or rolls back its transaction."""
    if end := _END.match(sql):
        raise ConfigError(MUST_NOT_COMMIT if end[1] else MUST_NOT_ROLL_BACK)
