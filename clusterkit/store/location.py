"""`StoreLocation`: a path or URL as people type it, checked.

A URL may hold a password, and in a malformed URL it may stand anywhere. So no error
here quotes the text, and a URL that can be read in two ways is refused.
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
from clusterkit.store.path_typos import never_a_file, unlikely_file
from clusterkit.text.paths import full_path, typed_path
from clusterkit.text.quotes import unquoted

PREFIX: Final = "ck_"
"""The default beginning of the names of all tables."""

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
_SHOWN: Final = ("host", "port", "dbname", "user", "service", "schema", "prefix")


@frozen
class StoreLocation:
    """Where a store is. Its `str` and `repr` have no password.

    Attributes:
        engine: The kind of database.
        target: The path of the file, or the URL for libpq with its password.
        shown: The path or URL for messages.
        prefix: The beginning of the names of all tables.
        schema: The PostgreSQL schema of the tables; "" for the search path.
    """

    engine: Literal["sqlite", "postgresql"]
    target: str = field(repr=False)
    shown: str
    prefix: str = PREFIX
    schema: str = ""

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
        return _file(typed, folder, PREFIX, is_url=False)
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
    if cause := never_a_file(meant):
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
    if cause := unlikely_file(meant, Path(placed), is_url=is_url):
        raise ConfigError(
            f"store {cause}; it must be {_FORMS}. If you do mean a file of that name, "
            "create it empty"
        )
    path = full_path(placed)
    shown = path if prefix == PREFIX else f"sqlite:///{path}?prefix={prefix}"
    return StoreLocation("sqlite", path, shown, prefix)


def _file_url(rest: str, folder: str | Path) -> StoreLocation:
    """Read the URL as SQLAlchemy does: an absolute path follows four slashes."""
    path, _, query = rest.partition("?")
    options = _options(query)
    if options.keys() - {"prefix"}:
        raise ConfigError("store has an unknown parameter; SQLite takes only ?prefix=")
    prefix = _identifier(options, "prefix", PREFIX)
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
    passed = {n: value for n, value in options.items() if n not in {"prefix", "schema"}}
    return StoreLocation(
        "postgresql",
        f"postgresql://{base}{_query(passed)}",
        f"postgresql://{user}{server['place']}{_query(shown)}",
        _identifier(options, "prefix", PREFIX),
        _identifier(options, "schema", ""),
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
    if name in options and not _IDENTIFIER.fullmatch(options[name]):
        raise ConfigError(
            f"store has an invalid {name}; use 1 to 40 of a-z, 0-9 and _, and no digit "
            "first"
        )
    return options.get(name, default)
