"""Spans and metrics count an undo as a step, from its first try on."""

import pytest
import trio

from clusterkit.metrics import Metrics
from clusterkit.text.tasks import OUTCOMES
from tests.durable.tasks.sagas import once
from tests.durable.undo.trips import Trip, refuse
from tests.operation.metrics.samples import total


@pytest.mark.parametrize("outcome", ["failed", "cancelled"])
@once
async def test_only_the_tries_of_undos_count(sim, traces, outcome):
    async def script(job, run):
        await job.book(run, "room")
        await run.until("verdict", refuse if outcome == "failed" else lambda: False)

    trip, metrics = Trip(sim), Metrics()
    trip.script, trip.troubles = script, {"-room": [OSError("down")]}
    options = {"store": "db", "middleware": [*traces.middleware, metrics]}
    trip.node = await sim.start("a", entities=[trip.cls], **options)
    await trip.node.entity(trip.cls, "p").post(trip.cls.work)
    if outcome == "cancelled":
        await trio.sleep(1)
        await trip.call("cancel")
    await trip.end()

    keys = "clusterkit.step", "clusterkit.try", "clusterkit.outcome"
    spans = [span for span in traces.spans() if keys[0] in span.attributes]
    assert [(span.name, *map(span.attributes.get, keys)) for span in spans] == [
        ("step Job.work", "room", 1, None),
        ("step Job.work", "(undo) room", 1, "error"),
        ("step Job.work", "(undo) room", 2, None),
    ]
    assert total(metrics, "step_ends_total", outcome="done") == 2
    assert total(metrics, "step_retries_total") == 1
    for each in OUTCOMES:
        assert total(metrics, "task_ends_total", outcome=each) == (each == outcome)
