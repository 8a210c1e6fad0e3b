"""The results of `jobs` as text."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from clusterkit.cli.output.paging import page_text
from clusterkit.cli.output.tables import NOTHING, Style, span_cell, table, time_cell

if TYPE_CHECKING:
    from collections.abc import Mapping

_JOBS: Final = ("NAME", "STATE", "EVERY", "LAST", "NEXT", "MISSED", "NODES")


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
