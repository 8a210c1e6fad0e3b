"""Services, channels, masters and pools as tables, and the outcome of an action."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final

from clusterkit.cli.output.tables import NOTHING, Style, table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from clusterkit.cli.output.listings import Row

_DONE: Final = {
    "start": "has started",
    "stop": "has stopped",
    "restart": "has restarted",
    "pause": "is paused",
    "resume": "has resumed",
}
_UNCHANGED: Final = {
    "start": "was started already",
    "pause": "was paused already",
    "resume": "was not paused",
}


def outcome_text(outcome: Row) -> str:
    """Return what an action has done, and what the operator may not expect after it."""
    action, state, handlers = outcome["action"], outcome["state"], outcome["handlers"]
    verbs = _DONE if outcome["changed"] else _UNCHANGED
    text = f"{outcome['actor']}@{outcome['node']} {verbs[action]}"
    if action == "pause" and handlers:
        noun = "handler is" if handlers == 1 else "handlers are"
        return f"{text}; {handlers} {noun} still running"
    if action not in ("pause", "stop") and state != "running":
        return f"{text}; it is {state}"
    return text


def with_infos_as_text(rows: Sequence[Row]) -> list[Row]:
    """Return the rows of services, with each info written as JSON."""
    return [{**r, "info": json.dumps(r["info"], ensure_ascii=False)} for r in rows]


def services_text(rows: Sequence[Row], style: Style) -> str:
    """Return a table of providers, and a line with the missing services."""
    cells = [[row["name"], row["node"], row["info"]] for row in rows if row["node"]]
    text = table(["SERVICE", "NODE", "INFO"], cells, style) if cells else "no services"
    missing = ", ".join(row["name"] for row in rows if not row["node"])
    return f"{text}\n\nneeded, but missing: {missing}" if missing else text


def channels_text(rows: Sequence[Row], style: Style) -> str:
    """Return a table of the joined patterns."""
    if not rows:
        return "no channel is joined"
    cells = [
        [
            row["pattern"],
            str(row["waiting"]),
            str(row["dropped"]),
            ", ".join(row["nodes"]) or NOTHING,
        ]
        for row in rows
    ]
    numbers = ["WAITING", "DROPPED"]
    return table(["CHANNEL", *numbers, "NODES"], cells, style, numbers=numbers)


def masters_text(rows: Sequence[Row], style: Style) -> str:
    """Return a table of the candidates."""
    if not rows:
        return "no node stands for master"
    cells = [
        [
            row["node"],
            _role(row),
            str(row["epoch"] or NOTHING),
            f"{row['weight']:g}",
            str(row["required"]),
        ]
        for row in rows
    ]
    numbers = ["EPOCH", "WEIGHT", "REQUIRED"]
    return table(["NODE", "ROLE", *numbers], cells, style, numbers=numbers)


def pools_text(rows: Sequence[Row], style: Style) -> str:
    """Return a table with the workers and the waiting calls of each pool on each host."""
    numbers = {
        "WORKERS": "active",
        "BUSY": "busy_workers",
        "FAILED": "failed_workers",
        "WAITING": "mailbox",
        "HANDLED": "handled",
        "CRASHED": "crashed",
    }
    cells = [
        [f"{row['kind']}/", row["node"], *(str(row[n]) for n in numbers.values())]
        for row in rows
    ]
    return table(["POOL", "NODE", *numbers], cells, style, numbers=[*numbers])


def _role(candidate: Row) -> str:
    if candidate["master"]:
        return "master"
    return "candidate" if candidate["eligible"] else "not eligible"
