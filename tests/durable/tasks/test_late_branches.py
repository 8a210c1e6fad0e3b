"""A branch that outlives its cut task ends quietly."""

import asyncio  # noqa: TID251

from clusterkit import aio
from clusterkit.runtime.process.tasks.run import NoTurn
from tests.durable.tasks.sagas import Saga
from tests.fronts.aio.running import HERE, on_asyncio, until


@on_asyncio
async def test_a_step_or_turn_that_begins_after_a_cut_is_no_failure(tmp_path):
    branches, ended = [], asyncio.Event()

    async def step(run):
        await ended.wait()
        await run.sleep("late", 1)

    async def turn(run):
        await ended.wait()
        async with run.turn():
            pass

    async def script(_, run):
        branches.extend(asyncio.create_task(late(run)) for late in (step, turn))
        await run.sleep("wait", 3600)

    saga = Saga(script, "asyncio", is_saga=True)
    async with aio.create_cluster(
        "a", **HERE, entities=[saga.cls], store=tmp_path / "app.db"
    ) as saga.node:
        await saga.call("begin")
        await until(lambda: branches)
    ended.set()
    await asyncio.wait(branches)
    assert [type(each.exception()) for each in branches] == [NoTurn] * 2
