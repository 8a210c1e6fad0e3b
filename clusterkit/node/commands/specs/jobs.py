"""The arguments, options and help of the command `jobs`."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from clusterkit.node.commands.paging import PAGE_OPTIONS, PREFIX
from clusterkit.node.commands.specs.command import (
    YES,
    Action,
    Argument,
    Command,
    Kind,
    View,
)
from clusterkit.node.commands.specs.list_options import AFTER_HELP, action_argument

_JOB: Final = Argument(name="name", kind=Kind.WORD, help="The job.")

JOBS: Final = Command(
    name="jobs",
    help="List the jobs in the store; run one now, or reset it.",
    data='`{"action", "jobs", "unanswered", "after"}`; `jobs` is a list of `{"name", '
    '"state", "every", "due", "next", "attempt", "missed", "error", "holder", "nodes"}`, '
    "as they are after a change; `state` is `waiting`, `due`, `running`, `retrying`, "
    "`done`, `given_up` or `unreadable`; `due` belongs to the latest run; `holder` is "
    "the node that runs the job, and `nodes` are the members that have it; `unanswered` "
    f"are the members that are down or silent; {AFTER_HELP}",
    example=("jobs run nightly-mail", "nightly-mail is due now; it runs on bar or foo"),
    arguments=(action_argument("run", "reset"), replace(_JOB, times="perhaps")),
    actions={
        "list": Action(
            "List jobs in the order of their names, or show one.",
            takes=("prefix", "limit", "after"),
            only_reads=True,
        ),
        "run": Action(
            "Make a job due now.",
            "nightly-mail",
            "It adds a run to the schedule, or ends the pause after a failed attempt. It "
            "does not wait for the run, and refuses a job without `every` that is over. "
            "Nodes of another ring notice it within a minute.",
            (_JOB,),
        ),
        "reset": Action(
            "Forget a job's attempts, its error and its missed runs.",
            "nightly-mail",
            "It also forgets a run that is due or waits for its next attempt. A job without "
            "`every` then runs again, even if it has succeeded.",
            (_JOB,),
            takes=("yes",),
            question="Forget the attempts and the due runs of {}?",
        ),
    },
    options=(PREFIX, YES, *PAGE_OPTIONS),
    details="It reads the store of the connected node. `run` and `reset` refuse a job that "
    "is running. The node logs each change with the user, as `job_made_due` or `job_reset`.",
    changes="the store, with `run` and `reset`",
    view=View.JOBS,
    names_user=True,
)
