"""Tasks in a node's report and in the metrics."""

from __future__ import annotations

import pytest
import trio

from clusterkit.metrics import Metrics
from clusterkit.node.overview.overview import overview_of
from clusterkit.node.overview.serialization import from_plain, to_plain
from clusterkit.node.overview.snapshot import NodeReport
from clusterkit.testing import simulated
from tests.entities.carts import key_at

from .writers import Plain, hosts

once = simulated(seeds=[0])


@once
async def test_a_report_has_the_oldest_tasks_and_an_earlier_one_has_none(sim):
    _, web, _ = await hosts(sim, "a", Plain)
    for number in range(70):
        await web.call(f"cart/k{number}", "begin", 1, "x" * 5000)
    report = (await overview_of(web).snapshot()).members[0].report
    assert report.task_count == 70 > len(report.tasks) > 0
    assert [task.actor for task in report.tasks] == [
        f"cart/k{number}" for number in range(len(report.tasks))
    ]
    assert {task.key for task in report.tasks} == {"x" * 100 + "…"}
    earlier = to_plain(report)
    del earlier["tasks"], earlier["task_count"]
    assert from_plain(NodeReport, earlier).tasks == ()


@once
async def test_metrics_count_tasks_their_ends_and_held_keys(sim):
    metrics = Metrics()
    _, web, a, _ = await hosts(sim, "ab", Plain, middleware=[metrics])

    def read(name, **labels):
        [value] = [
            sample.value
            for family in metrics.collect()
            for sample in family.samples
            if sample.name == f"clusterkit_{name}"
            and sample.labels.items() >= {"node": "a", **labels}.items()
        ]
        return value

    assert read("task_ends_total", task="write", outcome="failed") == 0
    writer = web.ref(Plain, "cart", key=key_at(web, "a"))
    await writer.call(Plain.begin_briefly, 100)
    await writer.call(Plain.begin, 2)
    await writer.call(Plain.begin, "no number", "bad")
    a.set_online(False)
    await trio.sleep(1)
    assert read("tasks", task="write") == read("entity_keys_held") == 1
    assert read("task_oldest_seconds", task="write") == pytest.approx(1, abs=0.1)
    await trio.sleep(1.5)
    assert read("tasks", task="write") == read("entity_keys_held") == 0
    for task, outcome in (("write", "done"), ("write", "failed"), ("scribble", "cut")):
        assert read("task_ends_total", task=task, outcome=outcome) == 1
