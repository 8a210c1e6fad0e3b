"""The groups of `tasks` as text."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.store_lists import (
    refusals,
    step_error,
    step_title,
    step_wait,
    task_list,
    unanswered_hosts,
)
from clusterkit.cli.output.tables import Style, time_cell
from clusterkit.inspection.tasks.groups import ACTIVE, ENDED, FAILING, list_of
from clusterkit.text.units import long_age

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

MOST_ALIKE: Final = 10
"""Groups that are shown of one task and state, so that they push no other off the screen."""


def tasks_text(data: Mapping[str, Any], style: Style) -> str:
    """Return any result of `tasks`."""
    return (_groups if data["action"] == "groups" else task_list)(data, style)


def _groups(data: Mapping[str, Any], style: Style) -> str:
    """Return a paragraph for each group, and then the tasks if they are few."""
    parts, alike = [], Counter[str]()
    for group in data["groups"]:
        alike[family := f"{group['kind']} {group['name']}, {group['state']}"] += 1
        if alike[family] <= MOST_ALIKE or data["all"]:
            parts.append(_paragraph(group, style))
    notes = [
        f"{count - MOST_ALIKE:,} smaller groups of {family}: `tasks groups --all` shows them"
        for family, count in alike.items()
        if count > MOST_ALIKE and not data["all"]
    ]
    if data["more"]:
        notes.append(
            "not all parked or ended tasks are counted; `tasks groups --all` does that"
        )
    if parts:
        notes.append(_next_commands(data["groups"], data.get("filters", "")))
    few = data.get("list")
    rest = (
        task_list(few, style)
        if few and (few["tasks"] or few.get("outcomes"))
        else f"{refusals(data)}\n{unanswered_hosts(data)}".strip()
    )
    return "\n\n".join(filter(None, [*parts, rest, "\n".join(notes)])) or "no tasks"


def _next_commands(groups: Sequence[Mapping[str, Any]], filters: str) -> str:
    lists = {list_of(group["group"]) for group in groups}
    applies = {
        f"tasks --group ID{filters}": True,
        f"tasks retry --group ID{filters}": FAILING in lists,
        "show ENTITY": ACTIVE in lists,
        "entity end ENTITY": any(group["slow"] for group in groups),
        f"tasks cancel --group ID{filters}": lists != {ENDED},
    }
    return "next: " + ", ".join(f"`{name}`" for name in applies if applies[name])


def _paragraph(group: Mapping[str, Any], style: Style) -> str:
    state = group["state"].replace("_", " ") + " (slow)" * group["slow"]
    title = f"{group['group']}  {group['count']:,}{'+' * group['more']} {state}  {group['kind']} {group['name']}"
    if group["step"]:
        title += ": " + step_title({"verb": group["verb"], "name": group["step"]})
    when = (
        f"since {time_cell(group['oldest'])}"
        if group["age"] is None
        else f"runs for {long_age(group['age'])}"
    )
    lines = {
        "error": group["error"] and step_error(group),
        "example": group["example"] != group["error"] and group["example"],
        "step": step_wait(group),
        "oldest": (group["oldest"] or group["age"] is not None)
        and f"{when}, task {group['oldest_id']} of {group['oldest_entity']}",
        "parents": _most(group, "parents"),
        "entities": _most(group, "entities"),
    }
    return "\n".join(
        [
            style.bold(title),
            *(f"  {name:8}  {text}" for name, text in lines.items() if text),
        ]
    )


def _most(group: Mapping[str, Any], name: str) -> str:
    text = ", ".join(f"{each['entity']} ({each['count']:,})" for each in group[name])
    return f"{text} and {more:,} more" if (more := group[f"more_{name}"]) else text
