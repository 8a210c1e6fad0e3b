"""What must hold for each backlog, and when a figure is markedly worse than on a release."""

from __future__ import annotations

from typing import NamedTuple

from tests.promises import STRICTER, Promise

PROMISES = {
    "error": [Promise("post-once")],
    "work": [Promise("post-once")],
    "duration": STRICTER,
    "wait": STRICTER,
    "memory": STRICTER,
}
"""By kind of failure, the promises that it breaks."""


class Figure(NamedTuple):
    """A measure of a run, of which less is better.

    It is markedly worse than a release's if it exceeds `factor` times that, plus `slack`.
    """

    kind: str
    value: float
    factor: float
    slack: float

    def is_worse_than(self, other):
        return self.value > self.factor * other.value + self.slack


def breaches(record):
    """Return the failures of a run, or of the text of its error, that need no release."""
    if isinstance(record, str):
        return [("error", record)]
    done = {key for _, key in record.runs}  # a job may run again, if its commit fails
    counts = {
        "jobs have not run": len(record.jobs) - len(done),
        "posts and tasks are left": record.left,
    }
    return [("work", f"{count} {text}") for text, count in counts.items() if count]


def figures_of(backlog, record):
    """Return the figures of a run in which all work was done, by their names."""
    # A probe may just miss a poll, wait for the 128 receivers that start together, and
    # need a dozen passes of the loop, each of which runs a job.
    delay = 1 + (backlog.scaled_batch(128) + 12) * backlog.cost
    page = backlog.scaled(1000)
    figures = {
        f"seconds for {probe}": Figure("wait", max(waits), 1.25, delay)
        for probe in backlog.probes
        for waits in [record.waits(probe)]
    }
    return figures | {
        "seconds for the batch": Figure(
            "duration", max(record.waits(None)), 1.05, delay
        ),
        "loaded entities": Figure("memory", record.entities, 1.1, page),
        "unfinished tasks": Figure("memory", record.tasks, 1.1, page),
    }
