"""The results of `posts`, `reminders`, `tasks`, `limits`, `jobs` and `locks` as text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.tables import NOTHING, Style, span_cell, table, time_cell
from clusterkit.text.tasks import current_step
from clusterkit.text.units import age

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_REMINDERS: Final = ("ENTITY", "NAME", "STATE", "DUE", "EVERY", "FAILURES")
_TASKS: Final = ("ENTITY", "ID", "TASK", "STATE", "STEP", "FAILURES", "NEXT", "AGE")
_OUTCOMES: Final = ("ENTITY", "ID", "TASK", "OUTCOME", "ENDED")
_LIMITS: Final = ("NAME", "RUNNING", "WAITING", "OLDEST", "STALLED", "CAPS")
_LIMIT_KEYS: Final = ("KEY", "RUNNING", "WAITING", "OLDEST", "FIRST")
_HOLDERS: Final = ("HOLDER", "ID", "STEP", "KEY", "STATE", "NODE", "QUEUED")
_JOBS: Final = ("NAME", "STATE", "EVERY", "LAST", "NEXT", "MISSED", "NODES")
_LOCKS: Final = ("NAME", "TYPE", "LEASE", "HOLDERS", "WAITERS")

_POSTS: Final = ("ID", "STATE", "TRIES", "POSTED", "HANDLER", "FROM", "TO")
_DONE: Final = {"retry": "tried again", "drop": "dropped", "cancel": "cancelled"}


def reminder_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of reminders, or how many were dropped."""
    if data["action"] == "drop":
        count = data["dropped"]
        return f"{count} {'reminder is' if count == 1 else 'reminders are'} dropped"
    rows = [
        [
            f"{each['kind']}/{each['key']}",
            each["name"],
            each["state"].replace("_", " "),
            time_cell(each["due"]),
            f"{each['zone']} {each['cron']}"
            if each["cron"]
            else span_cell(each["every"]),
            str(each["failures"]),
        ]
        for each in data["reminders"]
    ]
    listed = table(_REMINDERS, rows, style, numbers=("FAILURES",))
    refused = refusals(data)
    return _page(data, listed if rows else "" if refused else "no reminders", refused)


def task_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of tasks and their errors, or how many were changed."""
    if data["action"] != "list":
        count, done = data["changed"], _DONE[data["action"]]
        return f"{count} {'task is' if count == 1 else 'tasks are'} {done}"
    rows, notes = [], []
    for task in data["tasks"]:
        entity, step, cells = (
            f"{task['kind']}/{task['key']}",
            current_step(task),
            [NOTHING] * 3,
        )
        if step:
            due = time_cell(step["next_try"] or step["deadline"])
            cells = [
                step_title(step),
                str(step["failures"]),
                due,
            ]
            if step["error"]:
                notes.append(f"{entity}: {step['name']}: {step_error(step)}")
            if wait := step_wait(step):
                notes.append(f"{entity}: {step['name']}: {wait}")
        running = task.get("running")
        if running and running is not step:
            notes.append(
                f"{entity}: {running['name']}: running for {age(running['age'])}"
            )
        seconds = (step or task).get("age")
        cells.append(NOTHING if seconds is None else age(seconds))
        rows.append(
            [entity, str(task["id"]), task_title(task), task_state(task), *cells]
        )
    listed, refused = table(_TASKS, rows, style, numbers=("FAILURES",)), refusals(data)
    ended = _outcome_parts(data.get("outcomes", ()), style)
    return _page(
        data,
        listed if rows else "" if refused or ended else "no tasks",
        "\n".join(notes),
        *ended,
        refused,
        unanswered_hosts(data),
    )


def unanswered_hosts(data: Mapping[str, Any]) -> str:
    """Return which hosts have not told their running steps; "" for none."""
    hosts = ", ".join(data.get("unanswered", ()))
    return hosts and (
        f"{hosts}: down, silent or on an earlier release, so its running steps are not known"
    )


def _outcome_parts(outcomes: Sequence[Mapping[str, Any]], style: Style) -> list[str]:
    rows, errors = [], []
    for each in outcomes:
        entity, title = f"{each['kind']}/{each['key']}", task_title(each)
        at = time_cell(each["at"])
        rows.append([entity, str(each["id"]), title, each["outcome"], at])
        errors.append(f"{entity}: {title}: {each['error']}")
    return [table(_OUTCOMES, rows, style), "\n".join(errors)] if rows else []


def task_title(task: Mapping[str, Any]) -> str:
    """Return the name and the key of a stored task; for a child, its parent."""
    if parent := task.get("parent"):
        return f"{task['name']} (child {parent['step']} of {parent['entity']})"
    return (
        f"{task['name']}[{task['task_key']}]" if task["task_key"] else str(task["name"])
    )


def task_state(task: Mapping[str, Any]) -> str:
    """Return the state of a stored task, and whether it is parked."""
    return f"{task['state'].replace('_', ' ')}{' (parked)' * task['parked']}"


def step_error(step: Mapping[str, Any]) -> str:
    """Return the last error of a step, with its file and line if they are stored."""
    earlier = step.get("earlier_error")
    error = f"earlier: {earlier}" if earlier else step["error"]
    return ", at ".join(filter(None, (error, step.get("at"))))


def step_wait(step: Mapping[str, Any]) -> str:
    """Return which limit or child a step waits for; "" for none."""
    return f"waits for {step['waits_for']}" if step.get("waits_for") else ""


def step_title(step: Mapping[str, Any]) -> str:
    """Return the name of a step, after its verb unless that is `step`."""
    return (
        f"{step['verb']} {step['name']}"
        if step["verb"] not in ("step", None)
        else str(step["name"])
    )


def refusals(data: Mapping[str, Any]) -> str:
    """Return what a list has left out; "" for nothing."""
    return "\n".join(f"{r['kind']}: left out: {r['error']}" for r in data["refused"])


def limit_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of limits; for one limit also those of its keys and holders."""
    rows, numbers = [*map(_limit_cells, data["limits"])], ("RUNNING", "WAITING")
    listed = table(_LIMITS, rows, style, numbers=numbers)
    if data["action"] == "list":
        return _page(data, listed if rows else "no limit is in use")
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


def job_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of jobs and their errors, or what follows from a change."""
    jobs, unanswered = data["jobs"], ", ".join(data["unanswered"])
    note = unanswered and (
        f"{unanswered}: down, silent or on clusterkit 0.1.0, so its jobs are not known"
    )
    if data["action"] != "list":
        return _page(data, _changed(data["action"], jobs[0]), note)
    rows = [
        [
            job["name"],
            _job_state(job),
            _every(job["every"]),
            time_cell(job["due"]),
            time_cell(job["next"]),
            str(job["missed"]),
            ", ".join(job["nodes"]) or NOTHING,
        ]
        for job in jobs
    ]
    listed = table(_JOBS, rows, style, numbers=("MISSED",))
    errors = "\n".join(f"{job['name']}: {job['error']}" for job in jobs if job["error"])
    return _page(data, listed if rows else "no jobs", errors, note if rows else "")


def lock_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of the locks that are in use."""
    rows = [
        [
            lock["name"],
            _lock_type(lock),
            span_cell(
                max((each["remaining"] for each in lock["holders"]), default=None)
            ),
            _nodes(lock["holders"], 0 if lock["waiters"] else lock["more"]),
            _waiters(lock),
        ]
        for lock in data["locks"]
    ]
    silent = ", ".join(data.get("unanswered", ()))
    note = silent and f"more may wait on {silent}, which gave no count"
    return _page(
        data, table(_LOCKS, rows, style) if rows else "no lock is in use", note
    )


def _waiters(lock: Mapping[str, Any]) -> str:
    named, total = lock["waiters"], lock.get("waiting", 0)  # release 0.3.0 has none
    if not named:
        return str(total or NOTHING)
    return _nodes(named, max(lock["more"], total - len(named)))


def _page(data: Mapping[str, Any], *parts: str) -> str:
    more = data["after"] and f"there are more; add --after {data['after']}"
    return "\n\n".join(filter(None, [*parts, more]))


def _changed(action: str, job: Mapping[str, Any]) -> str:
    done = f"{job['name']} is {'due now' if action == 'run' else 'reset'}"
    if action == "reset" and job["every"]:
        return (
            f"{done}; its next run is at {time_cell(job['next'])}"
            if job["next"]
            else done
        )
    if job["nodes"]:
        return f"{done}; it runs on {' or '.join(job['nodes'])}"
    return f"{done}; it runs when a node has it, or calls `once` for it"


def _job_state(job: Mapping[str, Any]) -> str:
    state: str = job["state"].replace("_", " ")
    if job["holder"]:
        state = f"{state} on {job['holder']}"
    if job["state"] == "retrying" or (job["holder"] and job["attempt"] > 1):
        state = f"{state} (attempt {job['attempt'] + (not job['holder'])})"
    return state


def _every(schedule: str | None) -> str:
    if schedule is not None and schedule.endswith(" s"):
        return span_cell(float(schedule.removesuffix(" s")))
    return schedule or NOTHING


def _lock_type(lock: Mapping[str, Any]) -> str:
    if lock["size"] is not None:
        return f"semaphore of {lock['size']}"
    is_shared = any(each["shared"] for each in lock["holders"])
    return "shared lock" if is_shared else str(lock["type"])


def _nodes(claims: Sequence[Mapping[str, Any]], more: int) -> str:
    names = ", ".join(each["node"] for each in claims) or NOTHING
    return f"{names} and {more} more" if more else names


def post_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of posts and their errors, or how many were changed."""
    posts, done = data["posts"], _DONE.get(data["action"])
    if not posts:
        parts = ["no such post is set aside" if done else "no posts"]
    elif done:
        parts = [f"{len(posts)} {'posts are' if posts[1:] else 'post is'} {done}"]
    else:
        parts = post_parts(posts, style)
    if count := data.get("retrying"):
        parts.append(
            f"{count} posts are still retrying by themselves; `posts --failed` says when"
            if count > 1
            else "1 post is still retrying by itself; `posts --failed` says when"
        )
    if data["after"] is not None:
        parts.append(f"there are more; add --after {data['after']}")
    return "\n\n".join(filter(None, parts))


def post_parts(posts: Sequence[Mapping[str, Any]], style: Style) -> list[str]:
    """Return the table of some posts, their errors and their next tries; "" for none."""
    rows = [_post_cells(post) for post in posts]
    return [
        table(_POSTS, rows, style, numbers=("TRIES",)),
        "\n".join(f"{post['id']}: {post['error']}" for post in posts if post["error"]),
        "\n".join(_next_try(post) for post in posts if post["next_try"]),
    ]


def _next_try(post: Mapping[str, Any]) -> str:
    return f"post {post['id']} has its next try at {time_cell(post['next_try'])}"


def _post_cells(post: Mapping[str, Any]) -> list[str]:
    return [
        str(post["id"]),
        post["state"].replace("_", " "),
        str(post["tries"]),
        time_cell(post["posted"]),
        post["handler"],
        post["sender"],
        f"{post['kind']}/{post['key']}",
    ]
