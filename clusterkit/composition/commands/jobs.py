"""The command `jobs`. It reads and changes the store of the connected node."""

from __future__ import annotations

import logging
from typing import Any, Final

from clusterkit.composition.commands.listing import (
    ListingCommand,
    cursor_in,
    prefix_in,
)
from clusterkit.errors import ConfigError
from clusterkit.locks.jobs.repairs import change_job, list_jobs, show_job
from clusterkit.node.commands.paging import (
    cursor,
    limit_in,
    page_of,
)
from clusterkit.node.commands.specs.listings import JOBS
from clusterkit.node.lock_and_job_methods import locks_of
from clusterkit.runtime.redaction import redact_error
from clusterkit.store.state.rows import check_text

logger = logging.getLogger("clusterkit.locks")

_LOGGED: Final = {"run": "job_made_due", "reset": "job_reset"}


class JobsCommand(ListingCommand):
    """One `jobs` command."""

    spec = JOBS

    async def run(self) -> dict[str, Any]:
        """Return the jobs, each with the members that have it.

        Raises:
            ConfigError: An option is not allowed, or the job cannot be changed now.
        """
        action, name = self.action, self.values.get("name")
        jobs, after = await (self._list() if name is None else self._one(name))
        jobs = [redact_error(self.runtime, job) for job in jobs]
        names, wake = [job["name"] for job in jobs], action != "list"
        answers, silent = await self.ask_members("jobs", names, wake)
        for job in jobs:
            job["nodes"] = [node for node, own in answers.items() if job["name"] in own]
        return {"action": action, "jobs": jobs, "unanswered": silent, "after": after}

    async def _list(self) -> tuple[list[dict[str, Any]], str | None]:
        if self.action != "list":
            raise ConfigError(f"say which job to {self.action}; `jobs` lists them")
        values = self.values
        limit, [last] = limit_in(values), cursor_in(values, 1)
        found = await list_jobs(self.node.store, prefix_in(values), last, limit + 1)
        return page_of(found, limit, lambda job: cursor(job["name"]))

    async def _one(self, name: str) -> tuple[list[dict[str, Any]], str | None]:
        if self.values.get("prefix") or self.values.get("after"):
            raise ConfigError(
                "give a job's name, or --prefix and --after, but not both"
            )
        check_text(name, "the name of a job")
        if self.action != "list":
            await change_job(self.node.store, locks_of(self.node), self.action, name)
            self.log_change(logger, _LOGGED[self.action], job=name)
        return [await show_job(self.node.store, name)], None
