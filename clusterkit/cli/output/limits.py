"""The results of `limits` as text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.paging import page_text, refusals
from clusterkit.cli.output.tables import NOTHING, Style, table
from clusterkit.text.units import age

if TYPE_CHECKING:
    from collections.abc import Mapping

_LIMITS: Final = ("NAME", "RUNNING", "WAITING", "OLDEST", "STALLED", "CAPS")
_LIMIT_KEYS: Final = ("KEY", "RUNNING", "WAITING", "OLDEST", "FIRST")
_HOLDERS: Final = ("HOLDER", "ID", "STEP", "KEY", "STATE", "NODE", "QUEUED")


def limit_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of limits; for one limit also those of its keys and holders."""
    rows, numbers = [*map(_limit_cells, data["limits"])], ("RUNNING", "WAITING")
    listed = table(_LIMITS, rows, style, numbers=numbers)
    if data["action"] == "list":
        return page_text(data, listed if rows else "no limit is in use")
    keys = [*map(_limit_key_cells, data["keys"])]
    holders = [*map(_holder_cells, data["holders"])]
    parts = (
        listed,
        table(_LIMIT_KEYS, keys, style, numbers=numbers) if keys else "",
        table(_HOLDERS, holders, style) if holders else "",
        refusals(data),
        "there are more; raise --limit, or choose keys with --prefix" * data["more"],
    )
    return "\n\n".join(filter(None, parts))


def _limit_cells(row: Mapping[str, Any]) -> list[str]:
    caps = (
        row["rate"] and f"{row['rate']} in {row['span']:.10g} s",
        row["per_key"] and f"{row['per_key']} per key",
        row["per_host"] and f"{row['per_host']} per host",
    )
    return [
        row["name"],
        str(row["running"])
        + (f" of {row['concurrency']}" if row["concurrency"] else ""),
        str(row["waiting"]),
        *(age(row[n]) if row["oldest"] else NOTHING for n in ("oldest", "stalled")),
        ", ".join(filter(None, caps)) or NOTHING,
    ]


def _limit_key_cells(row: Mapping[str, Any]) -> list[str]:
    key, first = row["limit_key"] or NOTHING, row["first"]
    return [
        f"{key} on {row['host']}" if row["host"] else key,
        str(row["running"]),
        str(row["waiting"]),
        age(first["age"]) if first else NOTHING,
        f"{first['kind']}/{first['key']}" if first else NOTHING,
    ]


def _holder_cells(step: Mapping[str, Any]) -> list[str]:
    return [
        f"{step['kind']}/{step['key']}",
        *(
            str(step[n]) or NOTHING
            for n in ("id", "step", "limit_key", "state", "node")
        ),
        f"{age(step['age'])} ago",
    ]
