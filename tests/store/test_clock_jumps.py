"""A store's clock that is wrong for ten seconds repeats, loses and holds no work."""

import pytest
import trio

from clusterkit import DurableEntity, aio, call, task
from clusterkit.testing import simulated
from tests.durable.answers.shops import Shop
from tests.durable.transactions.simulated_shop import (
    World,
    nothing,
    open_shop,
    sell,
    sql,
)
from tests.store.locks.jobs.runs import DB, Work
from tests.store.nodes import together
from tests.waiting import until

MONTH = 31 * 86_400
once = simulated(seeds=[0])
both_ways = pytest.mark.parametrize("ahead", [MONTH, -MONTH])


@both_ways
@once
async def test_an_idempotency_key_counts(sim, ahead):
    shop = await Shop.open(sim)
    assert await shop.ref.idempotent("before").call(shop.Till.add) == 1
    for error in ahead, 0:
        shop.store.set_clock(error)
        await shop.reload()
        assert await shop.ref.idempotent("before").call(shop.Till.add) == 1
        assert await shop.ref.idempotent("during").call(shop.Till.add) == 2
        await trio.sleep(10)


@both_ways
@once
async def test_exactly_once_keeps_its_ids(sim, ahead):
    await open_shop(sim)
    await aio.run(World.once, "before", sell)
    for error in ahead, 0:
        sim.store("db").set_clock(error)
        await aio.run(aio.ExactlyOnce(World.sessions), "sweeps", nothing)
        for key in "before", "during":
            await aio.run(World.once, key, sell)
    assert await sql("select n from stock") == 8


@both_ways
@once
async def test_exactly_once_holds_no_young_step(sim, ahead, own_names):
    async def sell_later(db) -> None:
        if sim.now < ends:
            raise OSError
        await sell(db)

    class Sale(aio.DurableEntity[int], kind="late_sale"):
        @call
        async def begin(self) -> None:
            await self.work.start()

        async def pay(self) -> None:
            await World.once(self.message_id, sell_later)

        @task(durable=True)
        async def work(self, run) -> None:
            await run.step("pay", self.pay)

    await open_shop(sim)
    await sim.stop("host")
    node, ends = await sim.start("a", store="db", entities=[Sale]), sim.now + 12
    await node.entity(Sale, "before").call(Sale.begin)
    await trio.sleep(0.2)
    sim.store("db").set_clock(ahead)
    await node.entity(Sale, "during").call(Sale.begin)
    await trio.sleep(10)
    sim.store("db").set_clock(0)
    await trio.sleep(60)
    assert await sql("select n from stock") == 8


@once
async def test_a_young_tombstone_stays(sim, monkeypatch):
    monkeypatch.setattr("clusterkit.store.sweep.INTERVAL", 60)
    store = (await sim.start("a", store=DB)).store
    await store.save("k", "a", await store.save("k", "a", 0, 1), None)
    await jump(sim, MONTH)
    assert sim.store(DB).execute("select key from ck_state where kind = 'k'")


@both_ways
@pytest.mark.parametrize("every", ["00:00", 5])
@once
async def test_a_job_runs_only_for_times_of_the_right_clock(sim, ahead, every):
    work = Work()
    await work.on(sim, "a", every=every)
    await jump(sim, ahead)
    minutes = {f"14 22:{minute}" for minute in (13, 14, 15) if every == 5}
    assert {due for due, _, _ in work.runs} == minutes


@once
async def test_no_reminder_comes_early_behind_a_backlog(sim, monkeypatch, own_names):
    monkeypatch.setattr("clusterkit.entities.reminders.scheduler.BATCH", 2)
    seen = []

    class Trial(DurableEntity[int], kind="trial"):
        @call
        async def begin(self) -> None:
            await self.remind("soon", after=5)
            await self.remind("late", after=3600)

        async def handle_reminder(self, reminder) -> None:
            seen.append(reminder.name)
            await trio.sleep(0.5)

    node = await sim.start("a", store=DB, entities=[Trial])
    await together(*(node.entity(Trial, key).call(Trial.begin) for key in "abcdef"))
    await until(lambda: len(seen) > 2)
    await jump(sim, MONTH, after=0)
    assert seen == ["soon"] * 6


async def jump(sim, ahead, after=55):
    await trio.sleep(after)
    sim.store(DB).set_clock(ahead)
    await trio.sleep(10)
    sim.store(DB).set_clock(0)
    await trio.sleep(60)
