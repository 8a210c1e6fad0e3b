"""Tells the path of a SQLite file from text that was meant as something else.

Almost any text can name a file. A node that creates one by mistake runs well, but shares
nothing with the others. No cause here quotes the text, because it may hold a password.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

_ENGINES: Final = (
    "postgres(ql)?|pg(sql)?|psql|pgbouncer|sqlite3?|mysql|mariadb|mssql|sqlserver|oracle"
    "|cockroach(db)?|rediss?|valkey|mongo(db)?"
)
_NO_DATABASE_FILE: Final = r"(?!.*\.(db3?|sqlite3?)$)"
_KEYWORDS: Final = "has keywords, like a connection string, or the name of a setting"
_NO_SCHEME: Final = "is the address of a server without postgresql://"
_QUOTE: Final = "[\"'“”„\u2018\u2019«»]"

_NEVER_A_FILE: Final = {
    r"^(jdbc|r2dbc|odbc):.*(://|@)": "is a URL for JDBC or the like; drop its first word",
    r"^[\w. ]+=.*://": "has a name and = before its URL",
    rf"^\\?{_QUOTE}.*://": "has a stray quote before its URL",
    r"://": "has other text before its URL, or a scheme that is not valid",
    r"^(postgres(ql)?|sqlite3?)(\+\w+)?(:(?!\d)|//)": "lacks :// after its scheme",
    r"(password|pwd)\s*=|(^|[\s;])(host|dbname|user|service)\s*=": _KEYWORDS,
    r"^file(\+\w+)?(:|//)": "is a file: URL",
    r"^(postgres(ql)?|sqlite3?)(\+\w+)?:|:.*@": _NO_SCHEME,
}
"""These can show a password in the logs, or are clearly URLs."""

_IN_ANY_PART: Final = {
    (
        r"\$[({\[]|\$env:|`.+`|\{\{|\{%|[#%]\{|\{([a-z_][\w.]*|\d?)\}|<.+>|\(\(.+\)\)"
        r"|\[\[.+\]\]|%\(\w+\)|%[a-z_]\w+%(?![0-9a-f]{2})|^%\w$"
        r"|^(@|!|__)\w+(@|!|__)$|^env(\(|:)"
    ): "has a variable or placeholder that nothing has expanded",
    r"^(\w+\(|[(\[]|b)[\"'].*[\"'],?[)\]]?$|^\*+$": "is the printed form of an object",
    rf"^\\?{_QUOTE}|{_QUOTE}$": "has a stray quote",
    r"[\x00-\x1f\x7f]|\\[nr]$": "has a line break or another control character",
    r"\s#(\s|$)|\.\w+\s+#": "ends with a comment",
    r"[,;]$": "ends with a comma or semicolon",
    r"\?\w+=": "has parameters, which only a URL can have",
}

_AS_A_WHOLE: Final = {
    rf"^({_ENGINES})(\+\w+)?$": "is only the name of a database system",
    r"^(none|null|nil|undefined|true|false|yes|no|on|off|0|1|-)$": (
        "is a word for a switch or a missing value; leave it out to run without a store"
    ),
    r"^:?memory:?$": "cannot be in memory, because it would end with the process",
    r"^(?-i:[A-Z0-9_]*(URL|URI|DSN|_STORE|_PATH|_FILE))$": (
        "is the name of a variable, not its value"
    ),
    r"%3A%2F%2F|^cG9zdGdyZX": "is a URL that is still encoded, with % or as Base64",
    rf"^{_NO_DATABASE_FILE}[\w .]+=|^(data source|filename|\w*(store|url))\s*=": _KEYWORDS,
    (
        r"^(\[[\w:.%]+\]|[\w.-]*):\d+($|[/,:?])|^(localhost|\d+(\.\d+){3}|\[?::1\]?)($|/)"
        rf"|^{_NO_DATABASE_FILE}([\w.-]+@[\w.-]+|[\w-]+(\.[\w-]+)+"
        r"\.(com|org|net|io|internal|local|svc))($|[/:])"
    ): _NO_SCHEME,
    r"^[a-z]:[\\/]": "is a path of Windows",
    rf"^(jdbc|{_ENGINES})(\+\w+)?[:;]|^[a-z][\w+]*:(/|{_NO_DATABASE_FILE})": (
        "begins with a scheme, but lacks :// or is for another system"
    ),
}


def never_a_file(text: str) -> str:
    """Return why text is no path, even if such a file exists; "" if it may be one."""
    return _cause(_NEVER_A_FILE, text)


def unlikely_file(text: str, path: Path, *, is_url: bool) -> str:
    """Return why text was hardly meant as a path; "" if it was, or if the file exists.

    Args:
        text: The path as it was typed, with known variables expanded.
        path: The file that it would be.
        is_url: Whether it stood in a `sqlite://` URL, which says that a file is meant.
    """
    # Unlike the methods of Path, these do not raise for a name that is too long.
    path = Path(os.path.expanduser(path))  # noqa: PTH111
    if os.path.isfile(path):  # noqa: PTH113
        return ""
    if "/" in text and os.path.isdir(path.parent):  # noqa: PTH112
        return _cause(_IN_ANY_PART, path.name)
    return _cause(_IN_ANY_PART if is_url else _IN_ANY_PART | _AS_A_WHOLE, text)


def _cause(causes: dict[str, str], text: str) -> str:
    flags = re.IGNORECASE | re.DOTALL
    return next((c for form, c in causes.items() if re.search(form, text, flags)), "")
