"""The command `jobs`. It reads and changes the store of the connected node."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

from clusterkit.errors import ConfigError
from clusterkit.locks.jobs.repairs import change_job, list_jobs, show_job
from clusterkit.node.commands.other_nodes import ask_members
from clusterkit.node.commands.paging import cursor, cursor_in, limit_in, prefix_in
from clusterkit.node.lock_and_job_methods import locks_of
from clusterkit.runtime.redaction import redact_error
from clusterkit.store.rows import check_text
from clusterkit.structured_logging import log

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from clusterkit.inspection.requester import Requester
    from clusterkit.node.node import ClusterNode
    from clusterkit.runtime.runtime import Runtime

logger = logging.getLogger("clusterkit.locks")

_LOGGED: Final = {"run": "job_made_due", "reset": "job_reset"}


async def run_jobs(
    node: ClusterNode,
    runtime: Runtime,
    members: Sequence[str],
    requester: Requester,
    values: Mapping[str, Any],
) -> dict[str, Any]:
    """Return the result of the command.

    Args:
        node: The connected node.
        runtime: Its runtime.
        members: The nodes that are asked whether they have the jobs.
        requester: Who asks, for the log.
        values: The command's arguments and options.

    Raises:
        ConfigError: One of them is not allowed, or the job cannot be changed now.
        StoreError: The store has failed.
    """
    action, name = values.get("action") or "list", values.get("name")
    store, after = node.store, None
    if action not in ("list", *_LOGGED):
        raise ConfigError(f"expected list, run or reset, not {action!r:.100}")
    if name is None:
        if action != "list":
            raise ConfigError(f"say which job to {action}; `jobs` lists them")
        limit, [last] = limit_in(values), cursor_in(values, 1)
        found = await list_jobs(store, prefix_in(values), last, limit + 1)
        jobs = found[:limit]
        after = cursor(jobs[-1]["name"]) if found[limit:] else None
    else:
        if values.get("prefix") or values.get("after"):
            raise ConfigError(
                "give a job's name, or --prefix and --after, but not both"
            )
        check_text(name, "the name of a job")
        if action != "list":
            await change_job(store, locks_of(node), action, name)
            who = requester.log_fields()
            log(logger, logging.WARNING, _LOGGED[action], job=name, **who)
        jobs = [await show_job(store, name)]
    jobs = [redact_error(runtime, job) for job in jobs]
    unanswered = await _add_nodes(runtime, members, jobs, wake=action != "list")
    return {"action": action, "jobs": jobs, "unanswered": unanswered, "after": after}


async def _add_nodes(
    runtime: Runtime, members: Sequence[str], jobs: list[dict[str, Any]], *, wake: bool
) -> list[str]:
    """Add to each job the members that have it; return those that did not answer."""
    names, asked = [job["name"] for job in jobs], members if jobs else ()
    answers, unanswered = await ask_members(runtime, asked, "jobs", names, wake)
    for job in jobs:
        job["nodes"] = [node for node, own in answers.items() if job["name"] in own]
    return unanswered
