"""The options of the commands that list rows of the store: filters, `--limit`, `--after`.

A cursor names the last row of a page. It is percent-encoded, so a user can paste it into
any shell, whatever the names contain. The command line uses this module too, so it
imports nothing of the store.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import quote

from clusterkit.errors import ConfigError
from clusterkit.names import check_name, entity_name

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

T = TypeVar("T")

PAGE: Final = 100
MAX_ROWS: Final = 1000
"""Rows of a page by default, and at most."""

MAX_ID: Final = (1 << 63) - 1


def number_in(
    values: Mapping[str, Any], name: str, least: int, most: int
) -> int | None:
    """Return the value of an option, if it was given.

    Raises:
        ConfigError: It is no whole number within the bounds.
    """
    value = values.get(name)
    if value is None or (type(value) is int and least <= value <= most):
        return value
    raise ConfigError(f"--{name} must be {least} to {most}, not {value!r:.100}")


def limit_in(values: Mapping[str, Any]) -> int:
    """Return the size of a page; see `number_in`."""
    return number_in(values, "limit", 1, MAX_ROWS) or PAGE


def entities_in(values: Mapping[str, Any], name: str) -> tuple[str | None, str | None]:
    """Return the kind and the key in an option that takes `kind` or `kind/key`."""
    text = values.get(name)
    if isinstance(text, str) and "/" in text:
        kind, _, key = text.partition("/")
        entity_name(kind, key)
        return kind, key
    return None if text is None else check_name(text, "kind"), None


def cursor(*names: str) -> str:
    """Return the `--after` for the row with these names."""
    text = "/".join(quote(name, safe="@:") for name in names).replace("~", "%7E")
    return f"%2D{text[1:]}" if text.startswith("-") else text


def page_of(
    found: list[T], limit: int, after: Callable[[T], Any]
) -> tuple[list[T], Any]:
    """Return the first `limit` rows, and the cursor of the last one if more were found."""
    return found[:limit], after(found[limit - 1]) if found[limit:] else None
