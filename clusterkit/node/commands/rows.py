"""Rows of the tables that the command server returns, as JSON objects.

One function for each of the commands `members`, `state`, `links`, `actors` and `tree`.
Their columns are described in `commands.specs.table`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.actors.handlers import handler_names
from clusterkit.errors import DecodeError, EncodeError
from clusterkit.node.commands.json_values import json_value
from clusterkit.node.overview.actor_rows import oldest_tasks
from clusterkit.runtime.process.crash_history import group_of
from clusterkit.runtime.process.handler_ages import handler_ages
from clusterkit.runtime.redaction import redact_error

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from clusterkit.cluster.membership.members import Member
    from clusterkit.cluster.state.keys import StateKeys
    from clusterkit.net.peer import LinkStatistics
    from clusterkit.runtime.process.process import Process
    from clusterkit.runtime.registry import Registry

_MEMBER: Final = ("id", "host", "port", "state", "incarnation", "phi", "since")
_LINK: Final = ("address", "state", "outbox", "outbox_bytes", "unacked", "last_seen")
_ACTOR: Final = (
    *("name", "type", "state", "mailbox", "handled", "dropped", "restarts"),
    *("supervisor", "error", "pause"),
)
_TASK: Final = ("name", "key", "attempt", "age")

MAX_ACTORS: Final = 100
"""Actors whose rows name their handlers: those that were started first."""

MAX_HANDLERS: Final = 50
"""Handlers that an actor's row names. If the actor has more, the row names none."""

MAX_TASKS: Final = 100
"""Tasks that `tree` lists: the oldest. It counts the others."""


def member_rows(members: Iterable[Member]) -> list[dict[str, Any]]:
    """Return a row for each member."""
    return [_row(member, _MEMBER) for member in members]


def state_rows(
    show: Callable[[Any], Any], state: StateKeys, members: Iterable[str]
) -> dict[str, dict[str, Any]]:
    """Return the published keys and values of each member, with `show` applied to values.

    A value that this node cannot decode, or JSON cannot show, is `{"error": …}`.
    """
    return {
        m: {key: show(_value(state, m, key)) for key in state.keys(m)} for m in members
    }


def link_rows(links: Iterable[LinkStatistics]) -> list[dict[str, Any]]:
    """Return a row for each link."""
    return [{"node": link.peer, **_row(link, _LINK)} for link in links]


def actor_rows(processes: Iterable[Process], unnamed: str) -> list[dict[str, Any]]:
    """Return a row for each actor of the application, and for the command server.

    The handlers' names are for completion. An open prompt asks for them again and
    again, so `MAX_ACTORS` and `MAX_HANDLERS` bound them.

    Args:
        processes: All actors of the node.
        unnamed: The command server's name. Its handlers are not named: they are
            commands, and cannot be called like those of other actors.
    """
    rows = []
    named = 0
    for process in processes:
        if process.name.startswith("_"):
            continue
        calls, casts = handler_names(process.server)
        many = named >= MAX_ACTORS or len(calls) + len(casts) > MAX_HANDLERS
        if many or process.name == unnamed:
            calls, casts = [], []
        named += bool(calls or casts)
        rows.append({**_actor_row(process), "call": calls, "cast": casts})
    return rows


def task_rows(registry: Registry) -> list[dict[str, Any]]:
    """Return an `actors` row, with a list `tasks`, for each actor and entity with tasks.

    Tasks beyond `MAX_TASKS` are only counted, in `more_tasks` of their actor's row. For an
    entity, that is the row `kind/*`.
    """
    listed: dict[str, list[dict[str, Any]]] = {}
    for task in oldest_tasks(registry, MAX_TASKS):
        listed.setdefault(task.actor, []).append(_row(task, _TASK))
    rows: dict[str, dict[str, Any]] = {}

    def row_of(name: str, process: Process) -> dict[str, Any]:
        if name not in rows:
            row = _actor_row(process)
            if name != process.name:
                row |= {"state": "running", "mailbox": 0, "handled": 0, "dropped": 0}
                row["handler_age"] = None
            rows[name] = row | {"name": name, "tasks": [], "more_tasks": 0}
        return rows[name]

    for tasks in registry.tasks.values():
        process = tasks.process
        if shown := listed.get(process.name, []):
            row_of(process.name, process)["tasks"] = shown
        if more := len(tasks.runs) - len(shown):
            row_of(group_of(process.name), process)["more_tasks"] += more
    return sorted(rows.values(), key=lambda row: (not row["tasks"], row["name"]))


def _actor_row(process: Process) -> dict[str, Any]:
    row = redact_error(process.runtime, _row(process.statistics(), _ACTOR))
    return row | {"handler_age": max(handler_ages(process), default=None)}


def _row(source: object, columns: Iterable[str]) -> dict[str, Any]:
    return {column: getattr(source, column) for column in columns}


def _value(state: StateKeys, member: str, key: str) -> Any:
    try:
        return json_value(state.value(member, key))
    except (DecodeError, EncodeError) as error:  # its class is unknown here
        return {"error": str(error)}
