"""The options of the commands that list rows of the store: filters, `--limit`, `--after`.

A cursor names the last row of a page. It is percent-encoded, so a user can paste it into
any shell, whatever the names contain.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, unquote

from clusterkit.errors import ConfigError
from clusterkit.names import check_name, entity_name
from clusterkit.node.commands.specs.command import Kind, Option
from clusterkit.store.rows import check_text

if TYPE_CHECKING:
    from collections.abc import Mapping

PAGE: Final = 100
MAX_ROWS: Final = 1000
"""Rows of a page by default, and at most."""

PAGE_OPTIONS: Final = (
    Option(
        flags=("--limit",),
        help=f"How many to list, up to {MAX_ROWS}.",
        kind=Kind.COUNT,
        default=PAGE,
    ),
    Option(
        flags=("--after",),
        help="The next page; the page before names this word.",
        kind=Kind.WORD,
    ),
)
PREFIX: Final = Option(
    flags=("--prefix",),
    help="Only names that begin with this.",
    kind=Kind.WORD,
)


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


def prefix_in(values: Mapping[str, Any]) -> str:
    """Return the checked value of `--prefix`, or "" without it."""
    return check_text(values.get("prefix") or "", "--prefix")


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


def cursor_in(values: Mapping[str, Any], count: int) -> list[str]:
    """Return the `count` names in `--after`; empty ones without it.

    Raises:
        ConfigError: It is no cursor of this command.
    """
    text = values.get("after")
    if text is None:
        return [""] * count
    if not isinstance(text, str) or text.count("/") != count - 1:
        raise bad_after(text)
    return [check_text(unquote(name), "--after") for name in text.split("/")]


def bad_after(text: object) -> ConfigError:
    """Return the error for an `--after` that is no cursor."""
    return ConfigError(
        f"--after {text!r:.100} names no page of this command; copy the word from "
        "the end of the page before"
    )
