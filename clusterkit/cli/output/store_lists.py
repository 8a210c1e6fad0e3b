"""The results of `posts`, `reminders`, `jobs` and `locks` as text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.tables import NOTHING, Style, span_cell, table, time_cell

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_REMINDERS: Final = ("ENTITY", "NAME", "STATE", "DUE", "EVERY", "FAILURES")
_JOBS: Final = ("NAME", "STATE", "EVERY", "LAST", "NEXT", "MISSED", "NODES")
_LOCKS: Final = ("NAME", "TYPE", "LEASE", "HOLDERS", "WAITERS")

_POSTS: Final = ("ID", "STATE", "TRIES", "POSTED", "HANDLER", "FROM", "TO")
DONE: Final = {"retry": "tried again", "drop": "dropped", "cancel": "cancelled"}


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
    return page_text(
        data, listed if rows else "" if refused else "no reminders", refused
    )


def refusals(data: Mapping[str, Any]) -> str:
    """Return what a list has left out; "" for nothing."""
    return "\n".join(f"{r['kind']}: left out: {r['error']}" for r in data["refused"])


def job_list(data: Mapping[str, Any], style: Style) -> str:
    """Return a table of jobs and their errors, or what follows from a change."""
    jobs, unanswered = data["jobs"], ", ".join(data["unanswered"])
    note = unanswered and (f"{unanswered}: down or silent, so its jobs are not known")
    if data["action"] != "list":
        return page_text(data, _changed(data["action"], jobs[0]), note)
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
    return page_text(data, listed if rows else "no jobs", errors, note if rows else "")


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
    return page_text(
        data, table(_LOCKS, rows, style) if rows else "no lock is in use", note
    )


def _waiters(lock: Mapping[str, Any]) -> str:
    named, total = lock["waiters"], lock.get("waiting", 0)  # release 0.3.0 has none
    if not named:
        return str(total or NOTHING)
    return _nodes(named, max(lock["more"], total - len(named)))


def page_text(data: Mapping[str, Any], *parts: str) -> str:
    """Join the parts of a list, and say how to get its next page."""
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
    posts, done = data["posts"], DONE.get(data["action"])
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
