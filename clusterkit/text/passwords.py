"""The one rule for passwords in text, which `show`, the dashboard, logs and errors follow.

A password may have any character, also one that ought to be escaped. Where a text can be
read in two ways, the rule hides too much. Its time is linear in the length of the text.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

HIDDEN: Final = "**********"
"""Stands for a secret."""

LOOK_AHEAD: Final = 1024
"""Characters behind a cut that are searched too, for a secret that the cut would split."""

_MIN_SECRET: Final = 8
"""A shorter one counts only as a whole text, since it may be part of any word."""

_SLASHES: Final = r":\\?/\\?/"  # JSON may escape them
_USER: Final = r"[^\s:/\[]{0,256}:"
_WEB_PORT: Final = rf"(?<!http)(?<!https)(?<!ws)(?<!wss)|(?!{_SLASHES}{_USER}\d+[/?#])"
_ONE_WORD: Final = rf"(?:(?!{_SLASHES}[^\s/@]*:)\S){{1,1024}}"
_HOST: Final = r"[\w.:,\[\]-]{0,256}+"
_SERVER: Final = rf"(?:{_HOST}(?:/\w|\?\w{{1,64}}=)|(?:[\w.-]{{1,256}}+|\[[\w:.%]{{1,64}}\]):\d{{1,5}}\b)"
_BEFORE_PATH: Final = rf"(?=@{_HOST}/[^\s@]{{0,1024}}+(?!@))"
_NAMES: Final = (
    r"pass(?:word|wd|phrase)|pwd|secret|(?:api|access|account|secret|private)[_-]?key"
    r"|(?:access|auth|session|security)[_-]?token"
)
_NO_URL: Final = rf"(?!\\?/\\?/)(?:(?!{_SLASHES}|[?&;][\w.%-]{{1,64}}+=)\S){{1,256}}"
"""Text that has neither a URL nor a parameter, whose password may go on behind an @."""

_ESCAPED_NAME: Final = r"%(?:[46][1-9a-f]|[57][\da]|5f)[\w%]{0,60}+"
"""The rest of a name from an escaped letter on. It may stand for any of `_NAMES`."""

_QUOTED: Final = (
    r"""'(?:[^'\\\n]|\\.|'')*+'|"(?:[^"\\\n]|\\.|"")*+"|\{(?:[^}\n]|\}\}){0,1024}+\}"""
)
_FORMS: Final = (
    # scheme://user:password@host. The manual's own example stays.
    (
        rf"(?=:)(?:{_WEB_PORT}){_SLASHES}(?!user:password@host){_USER}",
        (
            rf"{_ONE_WORD}{_BEFORE_PATH}"
            rf"|(?!\d+\b)(?:(?!{_SLASHES}).){{1,256}}?{_BEFORE_PATH}|{_ONE_WORD}(?=@)"
            rf"|(?!\d+\b)(?:(?!{_SLASHES})[^\n@]){{1,256}}(?=@)"
            # The URL was cut off before its host.
            r"|(?!\d*(?![^\s/?#,;'\")])|\d+\W|\W?port\b)\S+"
        ),
    ),
    # A token in place of the user.
    (rf"(?:https?|wss?|rediss?|nats){_SLASHES}", r"[^\s:/?#]{1,1024}(?=@)"),
    # A URL without its scheme, and a URL or a connection string inside a query.
    (r"(?<![^\s'\"=])//[^\s:/\[]{0,256}:(?!\d+[/?#])", r"\S{1,256}(?=@)"),
    (r"%3A%2F%2F(?:[\w.~-]|%25){0,256}+%3A", r"[^\s&]{1,256}(?=%40)"),
    (rf"(?:{_NAMES})%3D", r"%7B[^\s&]{0,1024}%7D|(?:(?!%3B)[^\s&])+"),
    # Oracle's JDBC.
    (r"jdbc:oracle:\w{1,9}:[^\s/@:]{1,256}/", r"[^\n]{1,256}?(?=@[^\s@]*(?!\S))"),
    # user:password@host looks like a mail address or a node's name. So it counts only in
    # Go's form for MySQL, before a database, a port or options, or as the value of `store`.
    # Before those three, a short number is a port.
    (
        r"(?<![^\s'\"`=(\[{<,])(?!sips?:|mailto:)[\w.-]{1,64}+:(?!\\?/\\?/)",
        rf"\S{{1,256}}(?=@(?:tcp|unix)\()|(?!\d{{1,5}}[@/]|\\?/){_NO_URL}(?=@{_SERVER})",
    ),
    (r"store(?:['\"]: ?| ?= ?|(?<=--store) )['\"]?[\w.-]{1,64}+:", rf"{_NO_URL}(?=@)"),
    # A query. A part without = belongs to the value before it. Parsers decode its names.
    (
        rf"[?&][\w.%-]{{0,40}}?(?:{_NAMES}|pass|token|key|sig|signature|{_ESCAPED_NAME})=",
        r"(?:[^\s&]|&(?![\w.-]{1,64}=))+",
    ),
    # Keywords: ODBC and JDBC end a value with a semicolon, libpq with a space.
    (rf"; ?[\w.-]{{0,40}}?(?:{_NAMES}) ?= ?", rf"{_QUOTED}|[^;\n]+"),
    (
        rf"(?:{_NAMES}) ?=(?!=) ?",
        rf"{_QUOTED}|(?:\*{{10}}|[^\s;\\]{{1,256}} [^;=\n]{{1,256}})(?=;)|(?:\\.|\S)+",
    ),
)
"""For each form, the patterns of what stands before a password and of the password."""

_PASSWORD: Final = "(?i)" + "|".join(f"({a})(?:{b})" for a, b in _FORMS)


def without_passwords(text: str, secrets: Iterable[str] = ()) -> str:
    """Return text with a mask for `secrets` and for each password of a connection string.

    >>> without_passwords("postgresql://me:a/b@db/shop?sslpassword=c&user=me")
    'postgresql://me:**********@db/shop?sslpassword=**********&user=me'
    """
    for secret in secrets:
        if len(secret) >= _MIN_SECRET or text in (secret, f"b'{secret}'"):
            text = text.replace(secret, HIDDEN)
    if not ("=" in text or "@" in text or ":/" in text or "%3" in text):
        return text
    return re.sub(_PASSWORD, lambda found: found[found.lastindex or 0] + HIDDEN, text)


def safe_head(text: str, most: int) -> str:
    """Return text without passwords, cut after `most` characters."""
    head = without_passwords(text[: most + LOOK_AHEAD])
    is_cut = len(head) > most or len(text) > most + LOOK_AHEAD
    return f"{head[:most]}…" if is_cut else head


def has_mask(text: str) -> bool:
    """Return whether a text has a mask where a password would stand."""
    filled = text.replace(HIDDEN, "x")
    return filled != text and HIDDEN in without_passwords(filled)
