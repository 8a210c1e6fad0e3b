"""Counters of steps, by kind, task and outcome."""

import pytest
import trio

from clusterkit import Rejected, StepFailed
from clusterkit.metrics import Metrics
from tests.durable.tasks.sagas import DAY, STORE, Saga, once
from tests.operation.metrics.samples import labels, total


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


@pytest.mark.parametrize("cause", ["held", "unreadable"])
@once
async def test_a_step_that_needs_help_counts_as_stuck_at_once(sim, cause):
    def wrong() -> int:
        return "text"

    def script(_, run):
        if cause == "unreadable" and len(saga.attempts) == 1:
            return run.step("a", str)
        return run.step("a", wrong)

    saga, m = Saga(script, is_saga=True), Metrics()
    saga.node = await sim.start("a", entities=[saga.cls], store=STORE, middleware=[m])
    await saga.call("begin")
    await trio.sleep(1)
    assert total(m, "step_stuck_retries_total", kind="order", task="work") == 1
