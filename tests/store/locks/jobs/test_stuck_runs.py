"""Runs that wait for ever, and their time limits."""

from datetime import timedelta
from math import inf

import pytest
import trio

from clusterkit.errors import JobFailed
from clusterkit.testing import simulated
from tests.store.locks.jobs.runs import DB, line_of, warnings

scenario = simulated(seeds=[0])


async def hangs(run):
    await trio.sleep_forever()


async def ignores_cancellation(run):
    with trio.CancelScope(shield=True):
        await trio.sleep(100)


async def steps(run):
    for _ in range(100):
        await trio.sleep(10)


async def children_step(run):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(steps, run)


@scenario
async def test_only_a_run_that_does_not_move_is_stuck(sim, caplog):
    node = await sim.start("a", store=DB)
    job = node.once("hangs", hangs)
    node.once("steps", steps)
    node.once("children", children_step)
    node.once("long", hangs, time_limit=inf)
    await trio.sleep(59)
    assert warnings(caplog) == []
    await trio.sleep(120)
    remedy = (
        "no other node can run the job meanwhile; give it a time_limit, or, for an entry "
        "of Django's schedule, see schedule_waits"
    )
    assert warnings(caplog) == [
        {"job": "hangs", "seconds": "60", "at": line_of(hangs, 1), "remedy": remedy}
    ]
    assert node._optional.jobs.stuck() == {"hangs"}
    job.cancel()
    await trio.sleep(1)
    assert not node._optional.jobs.stuck()


@scenario
async def test_a_run_past_its_limit_fails_and_begins_again(sim, caplog):
    node = await sim.start("a", store=DB)
    job = node.once("job", hangs, attempts=2, time_limit=timedelta(seconds=70))
    with pytest.raises(JobFailed, match="time_limit of 70 s") as caught:
        await job.wait()
    assert line_of(hangs, 1) in str(caught.value)
    assert 150 < sim.now < 151
    assert warnings(caplog) == []


@scenario
async def test_a_run_that_ignores_its_limit_is_stuck_and_may_succeed(sim, caplog):
    node = await sim.start("a", store=DB)
    await node.once("job", ignores_cancellation, time_limit=5).wait()
    [warning] = warnings(caplog)
    assert (warning["seconds"], warning["at"]) == (
        "65",
        line_of(ignores_cancellation, 2),
    )
