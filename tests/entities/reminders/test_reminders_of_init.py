"""A one-off reminder that `init` sets fires once, however often its entity starts."""

import shutil
from datetime import timedelta
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Entity, call, now
from clusterkit.testing import simulated
from tests.durable.hosts import ROOT, Hosts
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import TIMEOUT

once = simulated(seeds=[0])
kinds = pytest.mark.parametrize(
    "base", [Entity, DurableEntity[int]], ids=["plain", "durable"]
)


class Plans:
    """One entity, whose `init` and hook run what the test gives them."""

    def __init__(self, sim, base):
        self.sim, self.bills, plans = sim, [], self
        self.end = now() + timedelta(seconds=60)
        self.init, self.hook = self.remind, None

        class Plan(base, kind="plan"):
            async def init(self):
                if plans.init:
                    await plans.init(self)

            async def handle_reminder(self, reminder):
                plans.bills.append(reminder.due)
                if plans.hook:
                    await plans.hook(self)

            @call
            async def act(self):
                if isinstance(self, DurableEntity):
                    self.state += 1
                return await plans.action(self)

        self.cls = Plan

    async def remind(self, plan):
        await plan.remind("bill", at=self.end)

    async def names(self, plan):
        return [reminder.name for reminder in await plan.list_reminders()]

    async def do(self, action):
        if "a" not in self.sim.nodes:
            await self.sim.start("a", entities=[self.cls], store="db")
        self.action = action
        return await self.sim.nodes["a"].entity(self.cls, "ann").call(self.cls.act)

    async def restarts(self, count=2):
        """Start the entity so often, each time for long enough to get its reminder."""
        for _ in range(count):
            await self.do(self.names)
            await trio.sleep(70)
            await self.sim.restart("a")

    def rows(self):
        return self.sim.store("db").execute("select count(*) from ck_reminder")[0][0]


@Promise("reminder-takes-effect")
@kinds
@pytest.mark.parametrize("way", ["always", "if missing", "anew", "hook cancels"])
@once
async def test_it_fires_once(sim, base, way):
    plans = Plans(sim, base)

    async def init(plan):
        if way == "anew":
            await plan.cancel_reminder("bill")
        if way != "if missing" or not await plan.list_reminders():
            await plans.remind(plan)
        assert await plans.names(plan) == ["bill"] * (not plans.bills)

    plans.init = init
    if way == "hook cancels":
        plans.hook = lambda plan: plan.cancel_reminder("bill")
    await plans.do(plans.names)
    await sim.restart("a")
    await plans.restarts()
    await plans.do(lambda plan: plan.cancel_reminder("bill"))
    await sim.restart("a")
    await plans.restarts(1)
    assert (plans.bills, plans.rows()) == ([plans.end], 1)


@kinds
@pytest.mark.parametrize("by", ["init", "handler"])
@once
async def test_each_new_time_fires_once(sim, base, by):
    plans = Plans(sim, base)
    await plans.restarts(1)
    await plans.do(plans.names)
    first, plans.end = plans.end, now() + timedelta(seconds=30)
    if by == "handler":
        await plans.do(plans.remind)
    await plans.restarts(3)
    assert plans.bills == [first, plans.end]


@kinds
@once
async def test_a_handler_can_set_the_same_time_again(sim, base):
    plans = Plans(sim, base)
    await plans.restarts(1)
    await plans.do(plans.remind)
    await plans.restarts()
    assert plans.bills == [plans.end] * 2


@kinds
@once
async def test_one_that_was_cancelled_before_its_time_is_set_again(sim, base):
    plans = Plans(sim, base)
    await plans.do(lambda plan: plan.cancel_reminder("bill"))
    await plans.restarts(1)
    assert not plans.bills
    await plans.restarts()
    assert plans.bills == [plans.end]


@kinds
@pytest.mark.parametrize("restarts", [False, True])
@once
async def test_that_of_a_handler_leaves_a_row_only_if_init_sets_it(sim, base, restarts):
    plans = Plans(sim, base)
    plans.init = None
    await plans.do(plans.remind)
    if restarts:
        plans.init = plans.remind
        await sim.restart("a")
    await plans.restarts()
    assert (plans.bills, plans.rows()) == ([plans.end], restarts)


@kinds
@once
async def test_a_delay_begins_anew_at_each_start(sim, base):
    plans = Plans(sim, base)
    plans.init = lambda plan: plan.remind("bill", after=5)
    await plans.restarts()
    assert (len(plans.bills), plans.rows()) == (2, 0)


@kinds
@pytest.mark.parametrize("by", ["hook", "handler", "erase"])
@once
async def test_the_mark_goes_with_the_entity(sim, base, by):
    async def delete(plan):
        if isinstance(plan, DurableEntity):
            plan.delete()
        else:
            await plan.node.store.delete("plan", "ann")

    plans = Plans(sim, base)
    plans.hook = delete if by == "hook" else None
    await plans.restarts(1)
    if by == "handler":
        await plans.do(delete)
    if by == "erase":
        await sim.nodes["a"].erase(plans.cls, "ann")
    assert plans.rows() == 0
    await sim.restart("a")
    await plans.restarts(1)
    assert plans.bills == [plans.end] * 2


async def test_the_previous_release_heeds_a_mark_and_deletes_it(
    tmp_path, store_url, previous_release
):
    shutil.copy(Path(__file__).with_name("trials.py"), tmp_path)
    names = "trial/ann", "plain-trial/ann"

    async def bills(client, name):
        await client.call(name, "begin")
        while (count := await client.call(name, "bills")) is None:
            await trio.sleep(0.05)
        return count

    async def deploy(package, *, deletes=False):
        await hosts.start("a", "trials:Trial", "trials:PlainTrial", package=package)
        async with hosts.client() as client:
            with trio.fail_after(TIMEOUT):
                counts = {await bills(client, name) for name in names}
            if deletes:
                await client.call(names[0], "close")
                await client.erase("plain-trial", "ann")
        await hosts.end("a")
        return counts

    with Hosts(tmp_path, store_url) as hosts:
        assert await deploy(ROOT) == {1}
        assert await deploy(previous_release) == {1}
        assert await deploy(ROOT) == {1}
        await deploy(previous_release, deletes=True)
    async with node_with(store_url) as node:
        assert not await node.store.database().read("select * from ck_reminder")
    assert "ERROR" not in (tmp_path / "a.log").read_text()
