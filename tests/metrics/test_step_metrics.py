"""Counters of steps, by kind, task and outcome."""

import pytest

from clusterkit import Rejected, StepFailed
from clusterkit.metrics import Metrics
from tests.durable.tasks.sagas import DAY, STORE, Saga, once
from tests.metrics.samples import labels, total


@once
async def test_outcomes_and_retries_count_once_although_the_task_starts_again(sim):
    errors = [OSError() for _ in range(11)]

    def flaky() -> None:
        if errors:
            raise errors.pop()

    def fail(error) -> None:
        raise error

    async def script(order, run):
        with pytest.raises(Rejected):
            await run.update("refused", fail, Rejected("no"))
        with pytest.raises(StepFailed):
            await run.step("broken", fail, OSError(), tries=2)
        await run.until("item", lambda: order.state.items, timeout=60)
        await run.step("flaky", flaky)

    def counts():
        of = {"kind": "order", "task": "work"}
        outcomes = "done", "rejected", "failed", "timed_out"
        ends = [total(m, "step_ends_total", outcome=one, **of) for one in outcomes]
        stuck = total(m, "step_stuck_retries_total", **of)
        return ends, total(m, "step_retries_total", **of), stuck

    saga, m = Saga(script), Metrics()
    saga.node = await sim.start("a", entities=[saga.cls], store=STORE, middleware=[m])
    assert counts() == ([0, 0, 0, 0], 0, 0)
    await saga.call("begin")
    await sim.skip(DAY)
    assert len(saga.attempts) > 1
    assert counts() == ([1, 1, 1, 1], 12, 2)
    assert labels(m, "task") == {"work"}
