"""What a task changes for its entity, and what it needs of its event loop."""

import json

import trio

from clusterkit import Limit
from clusterkit.aio import tasks as aio_tasks
from tests.durable.tasks.sagas import STORE, Saga, events, once


@once
async def test_the_first_step_stores_the_version_of_its_release(sim):
    async def script(_, run):
        await saga.sleep(5)
        await run.step("pay", saga.effect, "pay")
        await saga.sleep(60)

    def version():
        [(row,)] = saga.store.execute("select value from ck_state where kind = 'order'")
        return json.loads(row)["version"]

    saga = Saga(script, grace=0.1)

    class Next(saga.cls, kind="order", version=2):
        @staticmethod
        def migrate(old, version):
            return old

    await saga.start(sim)
    await saga.call("add", 1)
    await sim.stop("a")
    await sim.start("a", entities=[Next], store=STORE)
    await trio.sleep(3)
    assert (saga.calls, version()) == ([], 1)
    await trio.sleep(10)
    assert (saga.calls, version()) == (["pay"], 2)


@once
async def test_an_entity_with_a_task_tells_why_it_ends(sim):
    saga, reasons = Saga(lambda _, run: run.sleep("nap", 600)), []

    class Order(saga.cls, kind="order"):
        async def terminate(self, reason):
            reasons.append(reason)

    saga.cls = Order
    await saga.start(sim)
    await saga.parked()
    assert reasons == ["idle"]


@once
async def test_a_loop_that_hides_its_timers_is_reported_once(sim, caplog, monkeypatch):
    monkeypatch.setattr(aio_tasks, "patch", lambda *_: False)
    saga = Saga(lambda _, run: run.sleep("nap", 90), "asyncio")
    await saga.start(sim)
    await trio.sleep(90)
    assert (await saga.end()).outcome == "done"
    assert len(events(caplog, "task_timers_unseen")) == 1


@once
async def test_a_loop_that_takes_no_wrappers_runs_a_limited_step(sim, monkeypatch):
    async def script(_, run):
        return await run.step("a", saga.effect, "a", limit=Limit("one", concurrency=1))

    monkeypatch.setattr(aio_tasks, "patch", lambda *_: False)
    saga = Saga(script, "asyncio")
    await saga.start(sim)
    assert ((await saga.end()).result, saga.calls) == ("a", ["a"])
