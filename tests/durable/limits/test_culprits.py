"""A limited step that kills or blocks its host is slowed down, and its neighbours are not."""

from itertools import pairwise

import pytest
import trio

from clusterkit import Limit
from clusterkit.actors.tasks.methods import ATTEMPTS
from tests.durable.limits.jobs import Jobs
from tests.durable.limits.tries import until
from tests.durable.tasks.sagas import once
from tests.promises import Promise


@Promise("failing-work-backs-off")
@pytest.mark.parametrize(("is_saga", "span"), [(True, 3), (True, 40), (False, 40)])
@once
async def test_a_wait_for_a_slot_forgives_only_those_who_have_not_run(
    sim, is_saga, span
):
    async def act(key: str) -> None:
        jobs.calls.append(key)
        if key == "k":
            await jobs.sleep(99)

    jobs = Jobs(is_saga=is_saga)
    jobs.act, jobs.limit = act, Limit("x", concurrency=1, rate=(1, span))
    await jobs.start(sim)
    for death in range(1, ATTEMPTS + 1):
        await until(lambda n=death: jobs.calls.count("k") == n, 3000)
        for key in "ab":
            await jobs.call("begin", key=f"{key}{death}")
        await trio.sleep(0.5)
        await jobs.kill()
    await until(lambda: len(set(jobs.calls)) == 2 * ATTEMPTS + 1, 600)
    await trio.sleep(2 * span + 60)
    assert jobs.calls.count("k") == ATTEMPTS
    assert [run.outcome for run in jobs.ends].count("done") == 2 * ATTEMPTS


@Promise("failing-work-backs-off")
@once
async def test_a_lost_slot_uses_no_try_and_its_pauses_grow(sim):
    async def script(entity, run):
        return await jobs.step(entity, run, tries=1)

    jobs, pauses = Jobs(), []
    jobs.script = script
    await jobs.line_up(sim, "")
    for loss in range(1, 5):
        sim.pause("a")
        await trio.sleep(15)
        sim.resume("a")
        began = sim.now
        await until(lambda n=loss: len(jobs.calls) > n, 70)
        pauses.append(sim.now - began)
    assert pauses[0] < 1
    assert all(2 * a <= b + 0.5 for a, b in pairwise(pauses))
    assert pauses[-1] >= 32
    await jobs.drain()
    assert [run.outcome for run in jobs.ends] == ["done"]
