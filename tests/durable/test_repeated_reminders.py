"""A repeated reminder is the same message, and the periods since then come in the next one."""

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import DurableEntity, Entity, Rejected, call
from clusterkit.entities.reminders import repairs, sql
from clusterkit.entities.reminders.schedule import Schedule, postponed, resumed
from clusterkit.testing import simulated
from tests.durable.kept_stores import until_rows
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import TIMEOUT, until

once = simulated(seeds=[0])
STORE = "app.db"
CUTOFFS = "select 1 from ck_reminder where name = 'cutoff'"
MINUTE = timedelta(minutes=1)


class Billing:
    """A meter whose hook hangs or fails while `trouble` is set, and each try of that hook."""

    def __init__(self, trouble, *, is_durable=True):
        self.trouble, self.tries, self.ids, self.every_in_init = trouble, [], [], None
        self.cancels, self.hosts = False, []
        billing = self

        class Meter(DurableEntity[None] if is_durable else Entity, kind="meter"):
            async def init(self):
                if billing.every_in_init:
                    await self.remind("bill", every=billing.every_in_init)

            @call
            async def switch_on(self, at, every):
                await self.remind("bill", at=at, every=every)

            async def handle_reminder(self, reminder):
                billing.tries.append(reminder)
                billing.ids.append(self.message_id if is_durable else reminder.due)
                billing.hosts.append(self.node.name)
                if billing.cancels:
                    await self.cancel_reminder("bill")
                if billing.trouble == "error":
                    raise Rejected("the service is down")
                if billing.trouble:
                    await trio.sleep_forever()

        self.cls = Meter

    async def begin(self, sim, every, late):
        """Set the reminder `late` minutes into the past, and wait for its first try."""
        node = await sim.start("a", entities=[self.cls], store=STORE)
        await trio.sleep(61 - sim.wall() % 60)
        self.at = datetime.fromtimestamp(sim.wall() // 60 * 60, UTC) - late * MINUTE
        await node.entity(self.cls, "m").call(self.cls.switch_on, self.at, every)
        await until(lambda: self.tries)

    async def recover(self, sim):
        """Let the hook work again when three further periods have begun."""
        await (sim.crash if self.trouble == "crash" else sim.stop)("a")
        await trio.sleep(200 - sim.wall() % 60)
        self.trouble = None
        await sim.restart("a")
        await trio.sleep(15)

    def messages(self):
        """Return the first minute and `missed` of each message. Its tries must be equal."""
        first = {}
        for id_, reminder in zip(self.ids, self.tries, strict=True):
            assert first.setdefault(id_, reminder) == reminder
        return [((one.due - self.at) / MINUTE, one.missed) for one in first.values()]


@Promise("repeated-reminder-is-the-same")
@pytest.mark.parametrize("is_durable", [True, False], ids=["durable", "plain"])
@pytest.mark.parametrize(
    ("trouble", "every", "late"),
    [
        ("crash", 60, 0),
        ("crash", "* * * * *", 2),
        ("shutdown", "* * * * *", 0),
        ("shutdown", 60, 2),
        ("error", 60, 2),
    ],
)
@once
async def test_a_repeat_covers_the_same_periods(sim, trouble, every, late, is_durable):
    billing = Billing(trouble, is_durable=is_durable)
    await billing.begin(sim, every, late)
    await billing.recover(sim)
    assert len(billing.tries) > 2
    assert billing.messages() == [(0, late), (late + 1, 2)]
    assert not sim.store(STORE).execute(CUTOFFS)


@pytest.mark.parametrize("is_durable", [True, False], ids=["durable", "plain"])
@once
async def test_a_deploy_with_another_period_loses_none_of_the_old(sim, is_durable):
    billing = Billing("crash", is_durable=is_durable)
    await billing.begin(sim, 60, 0)
    billing.every_in_init = 100
    await billing.recover(sim)
    assert billing.messages() == [(0, 0), (1, 2)]
    await until(lambda: len(billing.tries) == 4, 100)
    assert billing.tries[-1].every == timedelta(seconds=100)


@Promise("repeated-reminder-is-the-same")
@pytest.mark.parametrize("is_durable", [True, False], ids=["durable", "plain"])
@once
async def test_a_move_to_a_live_host_repeats_the_same_message(sim, is_durable):
    billing = Billing("error", is_durable=is_durable)
    await billing.begin(sim, 60, 2)
    await trio.sleep(65)
    old = sim.nodes["a"]
    await sim.start("b", entities=[billing.cls], store=STORE, seeds=[old.address])
    old.set_online(False)
    await until(lambda: billing.hosts[-1] == "b", 300)
    billing.trouble = None
    await until(lambda: len(billing.messages()) == 2, 300)
    minute = (sim.wall() - billing.at.timestamp()) // 60
    assert billing.hosts[0] == "a"
    assert billing.messages() == [(0, 2), (3, minute - 3)]


@Promise("repeated-reminder-is-the-same")
@pytest.mark.parametrize("every", [60, "* * * * *"])
@once
async def test_a_hook_that_has_cancelled_its_reminder_gets_the_same_repeat(sim, every):
    billing = Billing("crash", is_durable=False)
    billing.cancels = True
    await billing.begin(sim, every, 2)
    await trio.sleep(1)
    await billing.recover(sim)
    assert len(billing.tries) == 2
    assert billing.messages() == [(0, 2)]
    assert not sim.store(STORE).execute("select 1 from ck_reminder")


@pytest.mark.parametrize("cron", ["", "UTC 0 2 * * *"], ids=["period", "cron"])
async def test_a_late_claim_adds_no_row_behind_a_deletion(postgres, postgres_url, cron):
    late = Schedule(1, 0 if cron else 60, 7, 0, 1, cron)
    requests = [sql.ChangeRequest((key, "bill"), lambda *_: late) for key in "ab"]
    async with node_with(postgres_url) as node:
        database = node.store.database()
        await database.transact(partial(sql.change_all, "meter", requests))
        table = f"{database.location.prefix}reminder"
        with postgres.connect() as eraser:
            eraser.execute(f"begin; delete from {table} where key = 'a'")
            claimed = await database.transact(partial(sql.claim, "meter", 10))
        cutoffs = await database.read("select key from ck_reminder where name='cutoff'")
    assert ([*claimed], cutoffs) == ([("b", "bill")], [("b\nbill",)])


async def test_a_cutoff_is_not_listed_and_goes_with_its_entity(store_url):
    billing = Billing("error", is_durable=False)
    async with node_with(store_url, entities=[billing.cls]) as node:
        at, database = datetime.now(UTC) - 150 * MINUTE, node.store.database()
        await node.entity(billing.cls, "m").call(billing.cls.switch_on, at, 3600)
        await until_rows(node, 1, CUTOFFS)
        every, first = repairs.ReminderFilter(None, None), repairs.FullName("", "", "")
        page = await database.transact(partial(repairs.select, every, first, 10))
        assert [*page.reminders] == [("meter", "m", "bill")]
        await node.store.delete("meter", "m")
        assert not await database.read("select 1 from ck_reminder")


def test_neither_a_release_nor_an_operator_makes_a_claim_the_first_again():
    new = Schedule(due=100, every=10, stamp=7, failures=0, retry=100)
    failed = postponed(new, 1, 5, new, 100)
    assert new.is_late(110)
    assert not new.is_late(109)
    for again in postponed(new, 0, 0, new.leased(100), 100), resumed(failed, 100):
        assert (again.is_late(500), again.is_suspect) == (False, False)
        assert again.retry <= again.due


@Promise("repeated-reminder-is-the-same")
async def test_each_store_keeps_what_a_late_delivery_covers(store_url):
    billing = Billing("error")
    async with node_with(store_url, entities=[billing.cls]) as node:
        at = datetime.now(UTC) - timedelta(seconds=3)
        await node.entity(billing.cls, "m").call(billing.cls.switch_on, at, 1)
        await until(lambda: billing.tries, TIMEOUT)
        first = billing.tries[0]
        following = first.due + (1 + first.missed) * first.every
        await until(lambda: datetime.now(UTC) > following, TIMEOUT)
        billing.trouble = None
        await until(lambda: billing.tries[-1] != first, TIMEOUT)
    assert first.missed >= 3
    assert billing.tries[1] == first
    assert next(one for one in billing.tries if one != first).due == following


async def deliver_late_one(url):
    billing = Billing(None)
    async with node_with(url, entities=[billing.cls]) as node:
        await until_rows(node, 0, CUTOFFS)
        await until(lambda: billing.tries, TIMEOUT)
    assert [one.missed for one in billing.tries] == [2]


async def test_the_previous_release_delivers_a_reminder_that_has_a_cutoff(
    sqlite_url, previous_release
):
    billing = Billing("error")
    async with node_with(sqlite_url, entities=[billing.cls]) as node:
        at = datetime.now(UTC) - 150 * MINUTE
        await node.entity(billing.cls, "m").call(billing.cls.switch_on, at, 3600)
        await until_rows(node, 1, CUTOFFS)
        await until_rows(node, 1, "select 1 from ck_reminder where (stamp & 15) > 0")
    paths = [str(previous_release), str(Path(__file__).parents[2])]
    code = f"import sys, trio; sys.path[:0] = {paths}; import {__name__} as tests"
    code += f"; trio.run(tests.deliver_late_one, {str(sqlite_url)!r})"
    await trio.run_process([sys.executable, "-c", code], stdin=subprocess.DEVNULL)
