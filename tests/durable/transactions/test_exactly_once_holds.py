"""Work whose id `ExactlyOnce` may have forgotten waits for an operator."""

import asyncio  # noqa: TID251 - SQLAlchemy runs on it
import re
from contextlib import suppress
from datetime import timedelta
from functools import partial

import pytest
import trio

from clusterkit import aio, call, task
from clusterkit.errors import ConfigError, RemoteFault
from clusterkit.inspection.tasks import listing as task_list
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.sagas import repairs
from tests.promises import Promise
from tests.waiting import until

from .simulated_shop import World, nothing, one_seed, open_shop, sell, sql

WAYS = ["step", "update", "hook", "cancelled", "reminder"]
LONG = timedelta(days=31)


class Payout(aio.DurableEntity[list[int]], kind="payout"):
    """Its key says where it uses `ExactlyOnce`."""

    @call
    async def begin(self, delay: float) -> None:
        if self.key == "reminder":
            await self.remind("pay", after=delay)
            return
        await self.work.start(delay)
        if self.key == "cancelled":
            await self.work.cancel()

    async def pay(self) -> int:
        with suppress(ConfigError):  # this must not end the hold
            sale = await World.once(self.message_id, sell)
            World.seen.append(self.message_id)
            await asyncio.sleep(1)
            return sale.left
        if self.key == "update":
            self.state.append(-1)  # the hold undoes this
        return -1

    async def handle_reminder(self, reminder) -> None:
        self.state.append(await self.pay())

    @task(durable=True)
    async def work(self, run, delay: float) -> int | None:
        await run.sleep("delay", delay)
        if self.key == "step":
            return await run.step("pay", self.pay, tries=1)
        return await run.update("pay", self.pay) if self.key == "update" else None

    @work.ended
    async def worked(self, run) -> None:
        is_paid = self.key in {"step", "update"}
        self.state.append(run.result if is_paid else await self.pay())

    @call
    def results(self) -> list[int]:
        return self.state


async def begin(sim, way, delay=0.01):
    await open_shop(sim)
    await sim.stop("host")
    node = await sim.start("payer", store="db", entities=[Payout])
    await node.entity(Payout, way).call(Payout.begin, delay)


async def outage(sim, *, sweeps=True):
    await sim.crash("payer")
    await sim.skip(LONG)
    if sweeps:
        await aio.run(aio.ExactlyOnce(World.sessions), "other", nothing)
    return await sim.restart("payer")


async def results(node, way):
    await trio.sleep(120)
    return await node.entity(Payout, way).call(Payout.results)


async def retry_failed(node):
    which = TaskFilter(None, None, None, True)
    select = partial(task_list.select, which, ("", "", 0), 9, str)
    [held] = await node.store.database().read_in_background(select)
    assert held["step"]["next_try"] is None
    assert World.seen[0] in held["step"]["error"]
    name = f"payout/{held['key']}"
    assert await repairs.request(node._runtime, name, "retry", held["id"], 5)


@Promise("sql-commits-once")
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize(("prefix", "left", "stock"), [("", 5, 9), ("run:", 8, 8)])
@one_seed
async def test_only_an_operator_ends_the_hold(sim, caplog, way, prefix, left, stock):
    await begin(sim, way)
    await until(lambda: World.seen)
    node = await outage(sim)
    assert await results(node, way) == []
    assert "more than keep" in caplog.text
    if way != "reminder":
        assert (
            "step_held" if way in ("step", "update") else "task_stuck"
        ) in caplog.text
        assert f"message_id={World.seen[0]}" in caplog.text
        await retry_failed(node)  # alone, it permits nothing
        assert await results(node, way) == []
        node = await outage(sim)
        assert await results(node, way) == []
    printed = re.search(
        f"`(insert into ck_once values ..{prefix}{World.seen[0]}.*?)`", caplog.text
    )
    await sql(printed[1].replace("\\'", "'").replace("'null'", """'{"left": 5}'"""))
    await aio.run(aio.ExactlyOnce(World.sessions), "sweeps", nothing)
    if way == "reminder":
        await sim.skip(timedelta(hours=1))
    else:
        await retry_failed(node)
    assert await results(node, way) == [left]
    assert await sql("select n from stock") == stock
    assert not sim.store("db").execute(
        "select id from ck_intent union select id from ck_answer where id like 's%'"
    )


@Promise("sql-commits-once")
@pytest.mark.parametrize("way", ["step", "hook", "reminder"])
@pytest.mark.parametrize("has_run", [False, True])
@one_seed
async def test_work_goes_on_if_it_is_new_or_still_remembered(sim, way, has_run):
    await begin(sim, way, 0.01 if has_run else 60)
    await trio.sleep(0.5)
    assert bool(World.seen) == has_run
    node = await outage(sim, sweeps=not has_run)
    assert (await results(node, way), World.runs) == ([9], 1)


@one_seed
async def test_an_entity_can_move_while_its_reminder_fails(sim):
    await begin(sim, "reminder")
    await until(lambda: World.seen)
    node = await outage(sim)
    assert await results(node, "reminder") == []
    heir = await sim.start("heir", store="db", entities=[Payout], seeds=[node.address])
    await sim.converged()
    node.set_online(False)
    await trio.sleep(1)
    assert await heir.entity(Payout, "reminder").within(5).call(Payout.results) == []


class Monthly(Payout, kind="payout"):
    @call
    async def subscribe(self) -> None:
        await self.remind("pay", after=0.01, every=10)

    @call
    def remove(self) -> None:
        self.delete()


class Retired(Monthly, kind="payout"):
    async def init(self) -> None:
        if self.key == "cancel":
            await self.cancel_reminder("pay")
        else:
            await self.remind("pay", every=LONG)


async def subscribe(sim, key):
    await open_shop(sim)
    await sim.stop("host")
    node = await sim.start("payer", store="db", entities=[Monthly])
    await node.entity(Monthly, key).call(Monthly.subscribe)
    await until(lambda: World.seen)


@Promise("sql-commits-once")
@pytest.mark.parametrize(("key", "left"), [("cancel", 0), ("replace", 1)])
@one_seed
async def test_init_changes_a_begun_reminder_only_after_its_repeat(sim, key, left):
    await subscribe(sim, key)
    await sim.crash("payer")
    node = await sim.start("heir", store="db", entities=[Retired])
    assert (await results(node, key), World.runs) == ([9], 1)
    assert len(sim.store("db").execute("select 1 from ck_reminder")) == left


@Promise("sql-commits-once")
@one_seed
async def test_a_deletion_is_refused_until_a_begun_reminder_is_gone(sim):
    await subscribe(sim, "ann")
    ann = (await outage(sim)).entity(Monthly, "ann")
    with pytest.raises(RemoteFault, match="until it succeeds"):
        await ann.call(Monthly.remove)
    assert sim.store("db").execute("delete from ck_reminder returning 1")
    with suppress(RemoteFault):  # the restart after it finds the reminder gone
        await ann.call(Monthly.remove)
    await ann.call(Monthly.remove)
    assert not sim.store("db").execute("select 1 from ck_intent")
