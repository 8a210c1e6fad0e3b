"""The result of `show` as text."""

from __future__ import annotations

import json
from textwrap import indent
from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.listings import POSTS
from clusterkit.cli.output.tables import Style, span_cell, table, time_cell
from clusterkit.cli.output.tasks import (
    progress_lines,
    step_error,
    step_title,
    step_wait,
    task_state,
    task_title,
    undo_cause,
)
from clusterkit.text.tasks import progress_text

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

_STEPS: Final = ("STEP", "STATE", "BEGAN", "TOOK", "FAILURES")
_MARGIN: Final = "  "
_WIDTH: Final = 100
"""Columns up to which a value stays in one line, unless the terminal has fewer."""


def with_values_as_text(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return a report with JSON text for each value, which can then be escaped."""
    state = data["state"]
    lacks_state = state is None and data["state_note"] is not None
    timers = [{**timer, "message": _json(timer["message"])} for timer in data["timers"]]
    logs = [
        {**log, "entries": [{**e, "value": _json(e["value"])} for e in log["entries"]]}
        for log in data["logs"] or ()
    ]
    return {
        **data,
        "state": None if lacks_state else _texts(state),
        "timers": timers,
        "logs": None if data["logs"] is None else logs,
    }


def actor_report(data: Mapping[str, Any], style: Style) -> str:
    """Return a report from `with_values_as_text`. Empty lists are left out."""
    inner = Style(style.colours, style.width and max(style.width - len(_MARGIN), 1))
    title = f"{data['name']} on {data['node']}: {data['type']}, {data['status']}"
    parts = [style.bold(title), _state(data, inner)]
    if error := data.get("error"):
        parts.insert(1, f"it cannot be loaded: {error}")
    for name, body in (*_failed_posts(data, inner), *_sections(data, inner)):
        more = data["more"].get(name)
        body = f"{body}\n… {more:,} more" if more else body  # noqa: PLW2901
        parts.append(f"{style.bold(name)}\n{indent(body, _MARGIN)}")
    return "\n\n".join(parts)


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)


def _texts(value: Any) -> Any:
    if isinstance(value, dict):
        return {_json(key): _texts(item) for key, item in value.items()}
    return [_texts(item) for item in value] if isinstance(value, list) else _json(value)


def _state(data: Mapping[str, Any], style: Style) -> str:
    heading, note, state = style.bold("state"), data["state_note"], data["state"]
    if state is None:
        return f"{heading} is not shown: {note}"
    width = int(min(style.room(), _WIDTH))
    lines = _lines("", state, width)
    if isinstance(state, dict) and state:
        lines = [
            line
            for key, item in state.items()
            for line in _lines(f"{_bare(key)}: ", item, width)
        ]
    heading += f" ({note})" if note else ""
    return "\n".join([heading, *(_MARGIN + line for line in lines)])


def _bare(key: str) -> str:
    return key[1:-1] if key[1:-1].isidentifier() else key


def _flat(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{k}: {_flat(item)}" for k, item in value.items()) + "}"
    return (
        f"[{', '.join(map(_flat, value))}]" if isinstance(value, list) else str(value)
    )


def _lines(label: str, value: Any, width: int) -> list[str]:
    """Return a value in one line if it fits; else its items, as many in a line as fit."""
    flat = label + _flat(value)
    if len(flat) <= width or isinstance(value, str) or not value:
        return [flat]
    is_map, room = isinstance(value, dict), width - len(_MARGIN)
    items = (
        [(f"{k}: ", v) for k, v in value.items()]
        if is_map
        else [("", v) for v in value]
    )
    lines: list[str] = []
    follows_scalar = False
    for key, item in items:
        *first, last = _lines(key, item, room - 1)
        is_scalar = not is_map and isinstance(item, str)
        if is_scalar and follows_scalar and len(f"{lines[-1]} {last},") <= room:
            lines[-1] += f" {last},"
        else:
            lines += [*first, f"{last},"]
        follows_scalar = is_scalar
    lines[-1] = lines[-1].removesuffix(",")
    opening, closing = "{}" if is_map else "[]"
    return [label + opening, *(_MARGIN + line for line in lines), closing]


def _failed_posts(data: Mapping[str, Any], style: Style) -> Iterator[tuple[str, str]]:
    posts = data["posts"]
    if posts is None:
        yield "failed posts", "the store does not answer"
    elif posts:
        more = "… there are more; " if "posts" in data["more"] else ""
        hint = f"{more}`posts` lists, retries or drops them"
        yield "failed posts", "\n".join(filter(None, [*POSTS.parts(data, style), hint]))


def _sections(data: Mapping[str, Any], style: Style) -> Iterator[tuple[str, str]]:
    if (logs := data["logs"]) != []:
        lines = [line for log in logs or () for line in _log(log)]
        yield "logs", "\n".join(lines) or "the store does not answer"
    if data["handling"]:
        titles = [
            row["handler"] + (" (concurrent)" if row["concurrent"] else "")
            for row in data["handling"]
        ]
        yield "handling", _with_stacks(titles, data["handling"])
    if rows := [[r["handler"], r["kind"], f"{r['count']:,}"] for r in data["mailbox"]]:
        yield (
            "mailbox",
            table(["HANDLER", "KIND", "COUNT"], rows, style, numbers=["COUNT"]),
        )
    if lines := [
        f"in {span_cell(r['seconds'])}: {r['message']}" for r in data["timers"]
    ]:
        yield "timers", "\n".join(lines)
    if data["reminders"] is None:
        yield "reminders", "the store does not answer"
    elif rows := [_reminder(row) for row in data["reminders"]]:
        headers = ["NAME", "DUE", "EVERY", "FAILURES"]
        yield "reminders", table(headers, rows, style, numbers=["FAILURES"])
    if data["tasks"]:
        yield (
            "tasks",
            _with_stacks([_task(row) for row in data["tasks"]], data["tasks"]),
        )
    yield from _stored_tasks(data, style)
    if rows := [[feed, str(count)] for feed, count in data["watchers"].items()]:
        yield (
            "watchers",
            table(["FEED", "PROCESSES"], rows, style, numbers=["PROCESSES"]),
        )


def _stored_tasks(data: Mapping[str, Any], style: Style) -> Iterator[tuple[str, str]]:
    if (tasks := data["steps"]) != []:
        blocks = [_steps(task, task_state(task), style) for task in tasks or ()]
        yield "steps", "\n".join(blocks) or "the store does not answer"
    elif "steps" in data["more"]:
        yield "steps", "the first tasks have no steps yet"
    if blocks := [_outcome(each, style) for each in data["outcomes"] or ()]:
        yield "outcomes", "\n".join(blocks)


def _log(log: Mapping[str, Any]) -> Iterator[str]:
    length, note = log["length"], f" ({log['note']})" if log["note"] else ""
    yield f"{log['name']}: {length:,} {'entry' if length == 1 else 'entries'}{note}"
    width = len(str(log["last_number"]))
    for entry in log["entries"]:
        number, at = entry["number"], time_cell(entry["at"])
        yield f"{_MARGIN}{number:{width}}  {at}  {entry['value']}"


def _outcome(task: Mapping[str, Any], style: Style) -> str:
    end = f"{task['outcome']} at {time_cell(task['at'])}"
    return _steps(task, f"{end}: {task['error']}" if task["error"] else end, style)


def _steps(task: Mapping[str, Any], state: str, style: Style) -> str:
    title = f"{task_title(task)}, id {task['id']}: {state}"
    rows = [
        [
            step_title(step),
            step["state"].replace("_", " "),
            time_cell(step["began"]),
            span_cell(step.get("age") or step["seconds"]),
            str(step["failures"]),
        ]
        for step in task["steps"]
    ]
    inner = Style(style.colours, style.width and max(style.width - len(_MARGIN), 1))
    lines = [table(_STEPS, rows, inner, numbers=["FAILURES"])] if rows else []
    if (more := task.get("more", 0)) != 0:
        lines.append(f"… {more:,} more" if more else "… finished steps are not read")
    lines = [*progress_lines(task), *lines, *undo_cause(task)]
    for step in task["steps"]:
        has_ended = "progress" in step and step["state"] != "waiting"
        notes = [
            has_ended and progress_text(step["progress"], step["state"]),
            step_error(step),
            step_wait(step),
            step["next_try"] and f"next try at {time_cell(step['next_try'])}",
            step["deadline"] and f"waits until {time_cell(step['deadline'])}",
        ]
        lines += [f"{step['name']}: {note}" for note in notes if note]
    return "\n".join([title, *(indent(line, _MARGIN) for line in lines)])


def _reminder(row: Mapping[str, Any]) -> list[str]:
    due, every = time_cell(row["due"]), row["cron"] or span_cell(row["every"])
    return [row["name"], due, every, str(row["failures"])]


def _task(row: Mapping[str, Any]) -> str:
    key = f"[{row['key']}]" if row["key"] else ""
    return f"{row['name']}{key}, attempt {row['attempt']}, for {span_cell(row['age'])}"


def _with_stacks(titles: Sequence[str], rows: Sequence[Mapping[str, Any]]) -> str:
    """Return each title above its stacks; alike ones stand once, with their number."""
    blocks: dict[tuple[str, ...], int] = {}
    for title, row in zip(titles, rows, strict=True):
        block = [title, *_frames(row["stack"], _MARGIN)]
        for branch in row["branches"]:
            block += [f"{_MARGIN}waits for a task", *_frames(branch, 2 * _MARGIN)]
        blocks[tuple(block)] = blocks.get(tuple(block), 0) + 1
    return "\n".join(
        "\n".join([f"{title}, {count} times" if count > 1 else title, *lines])
        for (title, *lines), count in blocks.items()
    )


def _frames(stack: Sequence[Mapping[str, Any]], margin: str) -> Iterator[str]:
    for frame in stack:
        yield f"{margin}{frame['file']}:{frame['line']} in {frame['function']}"
        if frame["code"]:
            yield f"{margin}{_MARGIN}{frame['code']}"
