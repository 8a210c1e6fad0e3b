"""`@task` on a plain `Entity`: idleness and saves."""

from __future__ import annotations

import gc
import weakref
from dataclasses import dataclass

import pytest
import trio

from clusterkit import DurableEntity, Entity, call, task
from clusterkit.testing import simulated

log = []


class Report(Entity, kind="report"):
    idle = 2
    pages = 0

    def dump(self):
        return self.pages

    def load(self, value):
        self.pages = value

    def terminate(self, reason):
        log.append(reason)

    @call
    async def begin(self, pages):
        await self.write.start(pages)

    @call
    def count(self):
        return self.pages

    @task
    async def write(self, run, pages):
        with pytest.raises(RuntimeError, match="a task may save only in"):
            await self.save()
        for _ in range(pages):
            await trio.sleep(5)
            async with run.turn():
                self.pages += 1
                if self.pages == 1:
                    await self.save()

    @write.ended
    def written(self, run):
        log.append(run.outcome)
        self.pages += 100


@simulated
async def test_a_task_keeps_its_entity_awake_and_its_hook_is_saved(sim):
    log.clear()
    report = await sim.entity(Report)
    await report.call(Report.begin, 2)
    await trio.sleep(11.5)
    assert log == ["done"]  # the idle time counts from the end of the task
    await trio.sleep(2)
    assert log == ["done", "idle"]
    assert await report.call(Report.count) == 102


@pytest.mark.parametrize(("seconds", "pages"), [(5.2, 1), (14, 2)])
@simulated
async def test_a_turn_is_saved_as_a_handler_is(sim, seconds, pages):
    report = await sim.entity(Report)
    await report.call(Report.begin, 3)
    await trio.sleep(seconds)
    await sim.crash("report")
    report = await sim.entity(Report)
    assert await report.call(Report.count) == pages


@dataclass
class Nothing:
    pass


@pytest.mark.parametrize("is_durable", [False, True])
@simulated(seeds=[0])
async def test_a_shutdown_frees_the_tasks_without_the_collector(sim, is_durable):
    runs = weakref.WeakSet()

    class Job(DurableEntity[Nothing] if is_durable else Entity, kind="job"):
        @call
        async def begin(self):
            await self.work.start()

        @task(durable=is_durable)
        async def work(self, run):
            runs.add(run)
            await trio.sleep_forever()

    node = await sim.start("a", entities={"job": Job}, store="app.db")
    for key in "abc":
        await node.entity(Job, key).call(Job.begin)
    await trio.sleep(1)
    assert len(runs) == 3
    gc.disable()
    try:
        await node.shutdown()
        assert not runs
    finally:
        gc.enable()
