"""The result of `entities` as text for people."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.tables import Style, table

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_NUMBERS: Final = ("ACTIVE", "MAILBOX", "HANDLED", "MOVED", "CRASHED", "LOST")
_KINDS: Final = ("KIND", "NODE", *_NUMBERS)
# The key is last: it may be long, and its characters may take two columns each.
_KEYS: Final = ("NODE", "STATE", "MAILBOX", "KEY")


def entity_tables(data: Mapping[str, Any], style: Style) -> str:
    """Return the counts, the keys if there are any, and the nodes that did not answer."""
    kinds, keys = data["kinds"], data["keys"]
    parts = [_table(_KINDS, kinds, style) if kinds else "no host has been found"]
    if keys:
        parts.append(_table(_KEYS, keys, Style(style.colours)))  # long keys wrap
        if (active := sum(row["active"] for row in kinds)) > len(keys):
            parts.append(f"{len(keys)} of {active} keys; --limit sets how many")
    missing = [f"{r['node']} is not counted: {r['error']}" for r in data["unanswered"]]
    return "\n\n".join([*parts, "\n".join(missing)] if missing else parts)


def _table(
    headers: Sequence[str], rows: Sequence[Mapping[str, Any]], style: Style
) -> str:
    cells = [[str(row[header.lower()]) for header in headers] for row in rows]
    return table(headers, cells, style, numbers=_NUMBERS)
