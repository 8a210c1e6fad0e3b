"""`StoreLocation`: parses and checks the path or URL that a user gives for a store.

A URL may contain a password, and in a malformed URL the password may be anywhere. So no
error in this module quotes the given text, and a URL that can be read in two ways is
refused.

Almost any text is a valid file name. A node that creates a SQLite file by mistake seems to
run well, but shares nothing with the other nodes. So text that was probably not meant as a
path is refused, too.
"""

from __future__ import annotations

import os
import re
from dataclasses import field
from pathlib import Path
from typing import Final, Literal
from urllib.parse import unquote

from clusterkit.errors import ConfigError
from clusterkit.frozen import frozen
from clusterkit.names import TABLE_PREFIX, is_place
from clusterkit.text.paths import full_path, typed_path
from clusterkit.text.quotes import unquoted

_FORMS: Final = "the path of a SQLite file, or postgresql://user:password@host/database"
_ESCAPES: Final = (
    "in a name or password write %40 for @, %2F for /, %3F for ?, %26 for &, %25 for % "
    "and %20 for a space"
)
_URL: Final = re.compile(
    r"([a-z][a-z0-9]{0,20})(?:\+\w+)?://(.*)", re.IGNORECASE | re.DOTALL
)
_HOST: Final = r"(?:\[[\w:.%]+\]|[\w.%-]*)(?::\d{0,5})?"
_SERVER: Final = re.compile(
    rf"(?:(?P<user>[^:@/]*)(?::[^@/]*)?@)?(?P<place>{_HOST}(?:,{_HOST})*(?:/[^@=:]*)?)"
)
_MISPLACED: Final = re.compile(r"[\s\ud800-\udfff]|%(?![0-9a-fA-F]{2})|%00")
_IDENTIFIER: Final = re.compile(r"[a-z_][a-z0-9_]{0,39}")  # PostgreSQL cuts at 63
_OURS: Final = ("schema", "prefix", "password_function")  # libpq does not get these
_SHOWN: Final = ("host", "port", "dbname", "user", "service", *_OURS)


@frozen
class StoreLocation:
    """Where a store is. Its `str` and `repr` have no password.

    Attributes:
        engine: The kind of database.
        target: The path of the file, or the URL for libpq with its password.
        shown: The path or URL for messages.
        prefix: The beginning of the names of all tables.
        schema: The PostgreSQL schema of the tables; "" for the search path.
        password_function: The `module:name` of a function that gives the password, or "".
    """

    engine: Literal["sqlite", "postgresql"]
    target: str = field(repr=False)
    shown: str
    prefix: str = TABLE_PREFIX
    schema: str = ""
    password_function: str = ""

    def __str__(self) -> str:
        return self.shown


def parse_location(given: object, folder: str | Path = "") -> StoreLocation:
    """Return the location that a path or URL stands for.

    Args:
        given: The option `store`.
        folder: The folder that a relative path starts from.

    Raises:
        ConfigError: It is neither a path nor a valid URL of SQLite or PostgreSQL, or
            it looks like a mistake and there is no such file.
    """
    if isinstance(given, StoreLocation):
        return given
    typed = os.fspath(given) if isinstance(given, os.PathLike) else given
    if not isinstance(typed, str):
        raise ConfigError(f"store must be {_FORMS}, not of type {type(given).__name__}")
    text = unquoted(typed)
    if "\0" in text:
        raise ConfigError(f"store has a NUL character; it must be {_FORMS}")
    # A variable may stand for a whole URL, but a `$` inside of a URL is no variable.
    url = _URL.fullmatch(text) or _URL.fullmatch(typed_path(text))
    if url is None:
        return _file(typed, folder, TABLE_PREFIX, is_url=False)
    scheme = url[1].lower()
    if scheme in {"postgres", "postgresql"}:
        return _server(url[2])
    if scheme in {"sqlite", "sqlite3"}:
        return _file_url(url[2], folder)
    raise ConfigError(f"store cannot be a {scheme}:// URL; it must be {_FORMS}")


def _file(
    typed: str, folder: str | Path, prefix: str, *, is_url: bool
) -> StoreLocation:
    meant = typed_path(typed, folder)
    if not meant.strip():
        raise ConfigError(f"store is empty; it must be {_FORMS}")
    if meant == ":memory:":
        raise ConfigError(
            "store cannot be :memory:, because it would end with the process; use a "
            "temporary file, or in tests the simulator's store"
        )
    if cause := _cause(_NEVER_A_FILE, meant):
        raise ConfigError(f"store {cause}; it must be {_FORMS}")
    if "?prefix=" in meant:
        raise ConfigError(
            "store takes a prefix only in a URL: sqlite:///app.db?prefix=…"
        )
    try:
        os.fsencode(meant)
    except UnicodeEncodeError:
        raise ConfigError("store has a character that no path can have") from None
    placed = meant if meant[0] == "~" else str(Path(folder, meant))
    if cause := _unlikely_file(meant, Path(placed), is_url=is_url):
        raise ConfigError(
            f"store {cause}; it must be {_FORMS}. If you do mean a file of that name, "
            "create it empty"
        )
    path = full_path(placed)
    shown = path if prefix == TABLE_PREFIX else f"sqlite:///{path}?prefix={prefix}"
    return StoreLocation("sqlite", path, shown, prefix)


def _file_url(rest: str, folder: str | Path) -> StoreLocation:
    """Read the URL as SQLAlchemy does: an absolute path follows four slashes."""
    path, _, query = rest.partition("?")
    options = _options(query)
    if options.keys() - {"prefix"}:
        raise ConfigError("store has an unknown parameter; SQLite takes only ?prefix=")
    prefix = _identifier(options, "prefix", TABLE_PREFIX)
    return _file(unquote(path.removeprefix("/")), folder, prefix, is_url=True)


def _server(rest: str) -> StoreLocation:
    base, _, query = rest.partition("?")
    server = _SERVER.fullmatch(base)
    if server is None or "@" in query or _MISPLACED.search(rest):
        raise ConfigError(
            f"store is not postgresql://user:password@host:port/database; {_ESCAPES}"
        )
    options = _options(query)
    user = f"{server['user']}@" if server["user"] else ""
    shown = {name: value for name, value in options.items() if name in _SHOWN}
    passed = {n: value for n, value in options.items() if n not in _OURS}
    function = unquote(options.get("password_function", ""))
    if "password_function" in options and not is_place(function):
        raise ConfigError("store has a password_function that is not module:function")
    return StoreLocation(
        "postgresql",
        f"postgresql://{base}{_query(passed)}",
        f"postgresql://{user}{server['place']}{_query(shown)}",
        _identifier(options, "prefix", TABLE_PREFIX),
        _identifier(options, "schema", ""),
        function,
    )


def _options(query: str) -> dict[str, str]:
    pairs = [part.split("=") for part in query.split("&") if part]
    if any(len(pair) != 2 for pair in pairs):
        raise ConfigError(
            "store has parameters that are not ?name=value&name=value; in a value write "
            "%3D for = and %26 for &"
        )
    return dict(pairs)


def _query(options: dict[str, str]) -> str:
    text = "&".join(f"{name}={value}" for name, value in options.items())
    return text and f"?{text}"


def _identifier(options: dict[str, str], name: str, default: str) -> str:
    return check_identifier(options[name], name) if name in options else default


def check_identifier(text: object, name: str) -> str:
    """Return a valid prefix or schema, or raise `ConfigError`. `name` says which it is."""
    if not (isinstance(text, str) and _IDENTIFIER.fullmatch(text)):
        raise ConfigError(
            f"store has an invalid {name}; use 1 to 40 of a-z, 0-9 and _, and no digit "
            "first"
        )
    return text


# Patterns of text that is no path, each with the cause that the error gives.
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
"""Text that matches these patterns is refused even if such a file exists, because it may
reveal a password, or is clearly a URL."""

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


def _unlikely_file(text: str, path: Path, *, is_url: bool) -> str:
    """Return why the text is probably not a path; "" if it probably is, or if the file exists.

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
