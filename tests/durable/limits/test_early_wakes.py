"""The next steps of a brisk queue wake before their turn, so no slot idles meanwhile."""

import pytest
import trio

from clusterkit import Limit
from tests.durable.limits.jobs import Jobs
from tests.durable.limits.tries import until
from tests.durable.tasks.sagas import once


@pytest.mark.parametrize("keys", [1, 7])
@once
async def test_parked_steps_keep_the_slots_busy_on_a_slow_store(sim, keys):
    async def act(key: str) -> None:
        while jobs.held:
            await jobs.sleep(0.1)
        starts.append(sim.now)
        await jobs.sleep(0.4)

    async def script(entity, run):
        await run.step("s", act, entity.key, limit=limit[int(entity.key) % keys])

    jobs, starts = Jobs(is_saga=False), []
    jobs.script, limit = script, Limit("model", concurrency=4, rate=(8, 1))
    await jobs.start(sim, begins=False)
    for key in range(50):
        await jobs.call("begin", key=str(key))
    await until(lambda: len(jobs.parked_keys()) == 46)
    jobs.store.latency(0.1)
    jobs.held.clear()
    await until(lambda: len(starts) == 50)
    assert 30 / (starts[-1] - starts[19]) > 5.5  # 4 if each wakes only for its slot
    assert len(jobs.attempts) == 50 + 46


@once
async def test_the_steps_of_a_slow_queue_wake_only_for_their_slots(sim):
    jobs = Jobs(is_saga=False)
    jobs.limit, jobs.held = Limit("slow", rate=(1, 20)), set()
    await jobs.line_up(sim, "abcd", parked=True)
    jobs.attempts.clear()
    await trio.sleep(35)
    assert (jobs.calls, len(jobs.attempts)) == ([*"kab"], 2)
