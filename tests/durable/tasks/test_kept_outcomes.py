"""`keep=` lets the outcome of a finished task stay for up to 30 days."""

from datetime import timedelta
from math import inf, nan

import pytest

from clusterkit import DurableEntity, Rejected, aio, call, saga, task
from clusterkit.errors import CallTimeout, ConfigError, NoSuchRun
from clusterkit.store.sweep import sweep
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.listing import show
from tests.durable.tasks.sagas import DAY, STORE, on_both_loops, once
from tests.fronts.web.dashboard.pages import Page, follow
from tests.operation.cli.listings import Guard, eventually
from tests.promises import Promise
from tests.store.nodes import node_with

WEEK = 7 * DAY
MARGIN = 300
ALL = {"posted": 1, "queued": 2, "parent": 1, "child": 1, "stepless": 1}
"""The number of outcomes that `run_each_form` leaves at each key."""


async def deliver(to: str) -> str:
    if not to:
        raise Rejected("no address")
    return "sent"


def mail_class(keep, loop="trio"):
    base = aio.DurableEntity if loop == "asyncio" else DurableEntity

    class Mail(base[None], kind="mail"):
        @saga(public=True, keep=keep)
        async def send(self, run, to: str) -> str:
            return await run.step("deliver", deliver, to)

        @saga(public=True, queue=True, keep=keep)
        async def forward(self, run, number: int) -> int:
            return number

        @saga(public=True, keep=keep)
        async def campaign(self, run) -> str:
            child = self.node.entity(Mail, "child")
            return await run.child("mail", child, Mail.send, "bob@example.com")

        @saga(public=True)
        async def brief_campaign(self, run) -> str:
            child = self.node.entity(Mail, "child")
            return await run.child("mail", child, Mail.send, "bob@example.com")

        @task(durable=True, keep=keep)
        async def tidy(self, run):
            pass

        @call
        async def begin(self):
            await self.tidy.start()

        @call
        def remove(self):
            self.delete()

    return Mail


async def run_each_form(node, cls):
    """Return the key of the first queued run, once all tasks have ended."""
    await node.entity(cls, "posted").post(cls.send, "ann@example.com")
    keys = [await node.entity(cls, "queued").post(cls.forward, n) for n in (1, 2)]
    await node.entity(cls, "parent").post(cls.campaign)
    await node.entity(cls, "stepless").call(cls.begin)
    await eventually(lambda: shown(node), lambda found: found == ALL)
    return keys[0]


async def shown(node):
    found = {key: (await show(node, f"mail/{key}"))["outcomes"] for key in ALL}
    return {key: len(outcomes) for key, outcomes in found.items() if outcomes}


async def left_by_sweep(node):
    await sweep(database := node.store.database())
    return await database.read("select * from ck_task_outcome")


async def later(sim, seconds):
    await sim.stop("a")
    await sim.skip(seconds)
    return await sim.restart("a")


async def check_both_edges(node, cls, seconds, skip):
    first = await run_each_form(node, cls)

    node = await skip(seconds - MARGIN)
    assert "example.com" not in str(await left_by_sweep(node))
    assert await shown(node) == ALL
    posted, queued = (node.entity(cls, key).within(30) for key in ("posted", "queued"))
    assert await posted.result(cls.send) == "sent"
    assert await queued.result(cls.forward, key=first) == 1
    assert await queued.result(cls.forward, latest=True) == 2

    node = await skip(2 * MARGIN)
    assert await shown(node) == {}
    with pytest.raises(CallTimeout):
        await node.entity(cls, "posted").within(0).result(cls.send)
    with pytest.raises(NoSuchRun):
        await node.entity(cls, "queued").within(30).result(cls.forward, key=first)
    assert await left_by_sweep(node) == []


@Promise("result-is-kept")
@pytest.mark.parametrize(
    ("loop", "keep", "days"),
    [
        ("asyncio", timedelta(days=30), 30),
        ("trio", 30 * DAY, 30),
        ("trio", timedelta(hours=24), 1),
        ("asyncio", 1.5 * DAY, 1.5),
    ],
)
@once
async def test_each_form_of_run_stays_for_its_keep(sim, loop, keep, days):
    node = await sim.start("a", entities=[cls := mail_class(keep, loop)], store=STORE)
    await check_both_edges(node, cls, days * DAY, lambda seconds: later(sim, seconds))


@Promise("result-is-kept")
async def test_each_form_of_run_stays_for_its_keep_in_a_real_store(store_url):
    async def skip(seconds):
        older = f"update ck_task_outcome set expires = expires - {seconds * 10**6}"
        await node.store.database().transact(lambda t: t.execute(older))
        return node

    async with node_with(store_url, entities=[cls := mail_class(30 * DAY)]) as node:
        await check_both_edges(node, cls, 30 * DAY, skip)


async def test_an_erasure_removes_kept_outcomes_and_a_deletion_does_not(store_url):
    async with node_with(store_url, entities=[cls := mail_class(WEEK)]) as node:
        await run_each_form(node, cls)
        for key in ALL:
            await node.entity(cls, key).call(cls.remove)
        assert await shown(node) == ALL
        for key in sorted(ALL.keys() - {"child"}):
            await node.erase(cls, key)
        assert await left_by_sweep(node) == []


@pytest.mark.parametrize(
    ("parent", "left"), [("campaign", {}), ("brief_campaign", {"child": 1})]
)
@once
async def test_a_late_erasure_finds_children_by_the_parents_outcome(sim, parent, left):
    node = await sim.start("a", entities=[cls := mail_class(30 * DAY)], store=STORE)
    await node.entity(cls, "parent").post(getattr(cls, parent))
    await node.entity(cls, "parent").result(getattr(cls, parent))
    node = await later(sim, WEEK)
    assert await left_by_sweep(node)
    await node.erase(cls, "parent")
    assert await shown(node) == left
    assert await left_by_sweep(await later(sim, 23 * DAY + MARGIN)) == []


@on_both_loops
@once
async def test_a_later_failure_replaces_it_and_stays_for_30_days(sim, loop):
    node = await sim.start("a", entities=[cls := mail_class(WEEK, loop)], store=STORE)
    await node.entity(cls, "posted").post(cls.send, "ann@example.com")
    assert await node.entity(cls, "posted").result(cls.send) == "sent"
    await node.entity(cls, "posted").post(cls.send, "")
    with pytest.raises(Rejected, match="no address"):
        await node.entity(cls, "posted").result(cls.send, latest=True)
    # The failure has a row under its run key, and a copy as the latest result.
    assert len(await left_by_sweep(await later(sim, 30 * DAY - MARGIN))) == 2
    assert await left_by_sweep(await later(sim, 2 * MARGIN)) == []


@once
async def test_a_refused_post_raises_and_leaves_an_old_result(sim):
    cls, guard = mail_class(30 * DAY), Guard()
    node = await sim.start("a", entities=[cls], store=STORE, middleware=[guard])
    await run_each_form(node, cls)
    mail = (await later(sim, 29 * DAY)).entity(cls, "posted")
    guard.refused = "send"
    with pytest.raises(Rejected, match="not for outsiders"):
        await mail.post(cls.send, "eve@example.com")
    guard.refused = None
    assert await mail.within(0).result(cls.send) == "sent"


@once
async def test_the_dashboard_shows_last_weeks_mail(sim):
    compiled_templates()
    node = await sim.start("a", entities=[cls := mail_class(30 * DAY)], store=STORE)
    await run_each_form(node, cls)
    page = Page(await later(sim, WEEK))
    for key, name, words in (
        ("posted", "send", ["done", "deliver", "sent"]),
        ("stepless", "tidy", ["done"]),
    ):
        timeline = await follow(page, {"entities": "mail", "key": key}, name)
        text = " ".join((await page.cards(**timeline)).values())
        assert [word for word in words if word not in text] == []
        assert "example.com" not in text


@pytest.mark.parametrize(
    "keep",
    [
        *(0, 30, -WEEK, DAY - 1, 30 * DAY + 1, inf, nan, True, False, "30d", "86400"),
        *(timedelta(hours=23), timedelta(days=30, seconds=1), timedelta.max),
    ],
)
def test_keep_is_a_duration_from_a_day_to_30_days(keep):
    text = r"from a day to 30 days.* seconds.* keep=timedelta\(days=30\)"
    with pytest.raises(ConfigError, match=text):
        saga(keep=keep)
    with pytest.raises(ConfigError, match=text):
        task(durable=True, keep=keep)


def test_keep_needs_a_durable_task():
    with pytest.raises(ConfigError, match="add durable=True"):
        task(keep=DAY)
