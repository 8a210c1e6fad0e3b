"""Entries of the option `schedule` for simulated hosts, and jobs that do the same."""

from functools import partial

import pytest
from django.utils.module_loading import import_string

from clusterkit import GenServer
from clusterkit.django.database import records
from tests.fronts.django_app.virtual.threads import run_sync

JOB = "tests.fronts.django_app.virtual.workers.job"
RENAMED = "tests.fronts.django_app.virtual.renamed.job"
BY_JOB = 1
"""The priority of the records that a job of `with_jobs` enqueues."""


@pytest.fixture(autouse=True)
def few_stops(monkeypatch):
    """Each poll and each hourly pruning costs real time."""
    monkeypatch.setattr("clusterkit.django.dispatcher.POLL", 0.5)
    monkeypatch.setattr("clusterkit.django.actor.read_backends", list)


def entries(seconds=0, **times):
    """Return a schedule whose tasks get the name of their entry."""
    same = {"task": JOB, "queue_name": "default"}
    return {n: same | {"every": t, "args": [n, seconds]} for n, t in times.items()}


def dues(name):
    found = records().filter(args__startswith=f'["{name}"').order_by("run_after")
    return [*found.values_list("run_after", flat=True)]


def with_jobs(schedule):
    """Return the actors of a host that has a job of `node.once` in place of each entry."""

    async def enqueue(entry, run):
        task = import_string(entry["task"]).using(run_after=run.due, priority=BY_JOB)
        await run_sync(task.enqueue, *entry["args"])

    class Jobs(GenServer):
        async def init(self):
            for name, entry in schedule.items():
                job = partial(enqueue, entry)
                self.node.once(name, job, every=entry["every"], attempts=100)

    return {"jobs": Jobs}
