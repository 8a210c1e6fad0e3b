"""The metrics of limits tell a queue that has stalled from one that is long or slow."""

import pytest
import trio

from clusterkit import Limit
from clusterkit.metrics import Metrics
from clusterkit.store.limits import usage
from tests.durable.limits.queues import enqueue, queue
from tests.durable.tasks.sagas import DAY, STORE, once
from tests.operation.metrics.samples import labels, total

NAMES = "running", "waiting", "oldest_seconds", "stalled_seconds"


async def measured(sim, saga, keys):
    metrics = Metrics()
    node = await sim.start("a", entities=[saga.cls], store=STORE, middleware=[metrics])
    await enqueue(saga, node, keys)
    return metrics


def figures(metrics):
    return [total(metrics, f"limit_{name}", limit="smtp") for name in NAMES]


def about(seconds):
    return pytest.approx(seconds, abs=6)


@pytest.mark.parametrize("rate", [None, (1000, DAY)])
@once
async def test_steps_that_hang_stall_their_queue(sim, rate):
    limit = Limit("smtp", concurrency=2, rate=rate)
    metrics = await measured(sim, queue(lambda key: limit[key]), "abcde")
    await trio.sleep(40)
    assert figures(metrics) == [2, 3, about(40), about(40)]


@once
async def test_a_queue_that_moves_grows_old_without_a_stall_and_then_has_no_series(sim):
    saga = queue(lambda _: Limit("smtp", concurrency=1), 9)
    metrics = await measured(sim, saga, "abcdef")
    await trio.sleep(44)
    *others, stalled = figures(metrics)
    assert others == [1, 1, about(44)]
    assert stalled < 9
    await trio.sleep(20)
    assert not labels(metrics, "limit")


@once
async def test_a_wait_for_a_slow_rate_is_no_stall(sim):
    saga = queue(lambda _: Limit("smtp", rate=(1, DAY)), 1)
    metrics = await measured(sim, saga, "abc")
    await trio.sleep(10)
    for waiting in (2, 1):
        await sim.skip(0.9 * DAY)
        await trio.sleep(6)
        *counts, oldest, stalled = figures(metrics)
        assert (counts, stalled) == ([0, waiting], 0)
        assert oldest > 0.9 * DAY


@once
async def test_a_stall_begins_only_when_a_step_waits(sim):
    saga = queue(lambda _: Limit("smtp", concurrency=1))
    metrics = await measured(sim, saga, "a")
    await trio.sleep(30)
    assert figures(metrics) == [1, 0, 0, 0]
    await enqueue(saga, sim.nodes["a"], "b")
    await trio.sleep(10)
    assert figures(metrics) == [1, 1, about(10), about(10)]


@once
async def test_longer_queues_hide_no_stalled_one(sim, monkeypatch):
    monkeypatch.setattr(usage, "LONGEST", 1)
    monkeypatch.setattr(usage, "SLOWEST", 1)
    saga = queue(lambda key: Limit(key[0], concurrency=1))
    metrics = await measured(sim, saga, ["z1", "z2", "a1", "a2", "b1", "b2", "b3"])
    await trio.sleep(6)
    assert labels(metrics, "limit") == {"b", "z"}


@once
async def test_another_host_reports_the_stall_of_a_kind_without_a_host(sim):
    saga, metrics = queue(lambda _: Limit("smtp", concurrency=5)), Metrics()

    class Other(saga.cls, kind="other"):
        pass

    await measured(sim, saga, "ab")
    await sim.crash("a")
    await sim.start("b", entities=[Other], store=STORE, middleware=[metrics])
    await trio.sleep(100)
    assert figures(metrics)[2:] == [about(100), about(100)]
