"""The metrics of pauses and lines."""

import pytest
import trio

from clusterkit import Limit
from clusterkit.metrics import Metrics
from clusterkit.sagas.queues import line_count
from tests.durable.limits.queues import queue
from tests.durable.tasks.sagas import STORE, once

SMTP = Limit("smtp", concurrency=1)


async def paused_lines(sim, paused):
    """Return a host that has found two lines of three runs at its start, and its metrics."""
    mail = queue(lambda _: SMTP["acme"], 0, is_saga=True, queue=True)
    await mail.start(sim, begins=False)
    await mail.node.pause_limit(paused)
    for key in "xxxyyy":
        await mail.call("begin", key=key)
    await mail.parked()
    await sim.crash("a")
    metrics = Metrics()
    node = await sim.start("b", entities=[mail.cls], store=STORE, middleware=[metrics])
    return node, metrics


async def next_values(metrics):
    await trio.sleep(65)
    samples = (sample for family in metrics.collect() for sample in family.samples)
    return {one.name.removeprefix("clusterkit_"): one.value for one in samples}


@pytest.mark.parametrize("paused", [SMTP, SMTP["acme"]], ids=["limit", "key"])
@once
async def test_a_pause_shows_after_a_deploy_and_looks_like_no_fault(sim, paused):
    node, metrics = await paused_lines(sim, paused)
    expected = {
        "limit_paused": not paused.key,
        "limit_paused_keys": bool(paused.key),
        "limit_waiting": 2,
        "tasks_in_line": 4,
        "limit_stalled_seconds": 0,
        "tasks_queued": 0,
        "post_oldest_seconds": 0,
    }
    values = await next_values(metrics)
    assert {name: values[name] for name in expected} == expected
    await node.resume_limit(paused)
    values = await next_values(metrics)
    assert (values["tasks_in_line"], values.get("limit_paused")) == (0, None)


@once
async def test_a_count_of_lines_has_a_bound_and_needs_its_index(sim, monkeypatch):
    monkeypatch.setattr(line_count, "MOST", 3)
    _, metrics = await paused_lines(sim, SMTP)
    assert (await next_values(metrics))["tasks_in_line"] == 3
    sim.store(STORE).execute("drop index ck_task_line")
    assert "tasks_in_line" not in await next_values(metrics)
