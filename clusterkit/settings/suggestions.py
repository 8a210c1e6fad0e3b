"""Hints for wrong settings: what a misspelt name may mean, how to set a missing one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from clusterkit.settings.table import CONFIG, PREFIX, ROWS
from clusterkit.text.spelling import did_you_mean

if TYPE_CHECKING:
    from collections.abc import Iterable

    from clusterkit.settings.table import Row

MAX_SHOWN: Final = 100
"""Characters of an unknown name that an error message shows."""

_COOKIE: Final = (
    "the cookie is not a setting, because settings are shown, copied and committed: "
    "write it to a file that only you can read, and set cookie_file to its path"
)
_OTHER_WORDS: Final = {
    "id": "name",
    "seeds": "meet",
    "database": "store",
    "database_url": "store",
    "bind": "host",
    "address": "advertise",
    "certificate": "tls_cert",
}
"""Names that other programs, or `create_cluster`, use for a setting."""


def unknown(word: str, known: Iterable[str]) -> str:
    """Return what to add to an error about an unknown name; "" without a suggestion.

    Args:
        word: The unknown name: a key, an argument or a variable.
        known: The valid names of that sort.
    """
    prefix = PREFIX * word.startswith(PREFIX)
    bare = _bare(word)
    if bare == "cookie":
        return f": {_COOKIE}"
    if bare in _OTHER_WORDS:
        other = _OTHER_WORDS[bare]
        return f"; did you mean {(prefix + (other.upper() if prefix else other))!r}?"
    return did_you_mean(word, known, key=lambda w: _bare(w)[:MAX_SHOWN], show=repr)


def shown(word: str) -> str:
    """Return an unknown name as an error message shows it."""
    return word if len(word) <= MAX_SHOWN else f"{word[:MAX_SHOWN]}…"


def _bare(word: str) -> str:
    """Return a name without its prefix, which would make any two names look alike."""
    bare = word.removeprefix(PREFIX).lower()
    return bare.removeprefix(f"{CONFIG}.").removeprefix(f"{CONFIG}_")


def unknown_key(key: str, table: str) -> str:
    """Return what to add to an error about an unknown key of a file.

    Args:
        key: The unknown key.
        table: The table that contains it; "" for the top level.
    """
    if key == CONFIG and not table:
        return f": write it as a table, [{CONFIG}]"
    here = {row.key for row in ROWS.values() if row.table == table}
    here |= {CONFIG} - {table}
    there = {row.key: row.table for row in ROWS.values() if row.table != table}
    if key in there:
        return f": it belongs {_place(there[key])}"
    near = unknown(key, sorted(here))
    if near:
        return near
    elsewhere = unknown(key, sorted(there))
    return elsewhere and f"{elsewhere[:-1]} {_place(CONFIG * (not table))}?"


def _place(table: str) -> str:
    return f"under [{table}]" if table else "at the top, before the first [table]"


def ways(row: Row) -> str:
    """Return every way to set a setting, for an error that says it is missing."""
    key = f'{row.key} = "…"'
    where = f"{key} under [{row.table}]" if row.table else key
    argument = f"{row.flag} to cluster-cli run" if row.flag else ""
    given = ", ".join(filter(None, [argument, f"{row.name}= to load_settings"]))
    return f"give {given}, set {row.variable}, or write {where} in the file"
