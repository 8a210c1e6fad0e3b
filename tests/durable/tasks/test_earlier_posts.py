"""Beside an open `until` or child, a deadline waits for the posts from before it."""

import asyncio  # noqa: TID251
import random
from datetime import UTC, datetime
from functools import partial

import pytest
import trio

import clusterkit
from clusterkit import Rejected, aio, call, saga
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.entities.admission.wake_ups import WakeUpLane
from clusterkit.entities.failures import HELD
from clusterkit.sagas.concurrency.step_order import StepOrder
from clusterkit.testing import simulated
from tests.durable.inspection.repairs import posts
from tests.promises import Promise
from tests.store.nodes import node_with
from tests.waiting import eventually

from .sagas import STORE, events, on_both_loops, once

FORMS = ["timeout", "absolute", "sleep first", "sleep last", "child"]
DEADLINE, HOUR = 30, 3600


class Shop:
    """Orders that race a confirmation against a deadline, and a node that posts to them."""

    def __init__(self, form, loop="asyncio", idle=120, deadline=DEADLINE):
        self.form, self.loop, self.deadline = form, loop, deadline
        self.error, self.ends, self.starts = None, {}, 0
        base, shop = (clusterkit if loop == "trio" else aio).DurableEntity, self

        class Order(base[bool], kind="order"):
            @saga(public=True)
            async def checkout(self, run) -> None:
                shop.starts += 1
                shop.ends[self.key] = await shop.wait(self, run)

            @call
            def confirm(self):
                shop.raise_error()
                self.state = True

            @call
            async def confirm_slowly(self):
                await self.linger()
                self.state = True

            @call
            def visit(self):
                shop.raise_error()

            @call
            async def linger(self):
                await (trio if loop == "trio" else asyncio).sleep(2)

        class Bank(base[bool], kind="bank"):
            @saga(public=True, undo=False)
            async def collect(self, run) -> None:
                await run.until("paid", lambda: self.state)

            @call
            def confirm(self):
                self.state = True

            @call
            async def send(self, kind, event):
                cls = {"order": Order, "bank": Bank}[kind]
                await self.node.entity(cls, self.key).post(getattr(cls, event))

        Order.idle = idle
        self.order, self.bank = Order, Bank

    def raise_error(self):
        if self.error:
            raise self.error

    async def wait(self, order, run):
        until = partial(run.until, "confirmed", lambda: order.state)
        late = partial(run.sleep, "late", self.deadline)
        if self.form == "timeout":
            return "confirmed" if await until(timeout=self.deadline) else "late"
        if self.form == "absolute":
            return "confirmed" if await until(timeout=self.end) else "late"
        if self.form == "block":
            try:
                async with run.timeout("late", self.deadline):
                    await until()
            except TimeoutError:
                return "late"
            return "confirmed"
        if self.form == "child":
            bank = order.node.entity(self.bank, order.key)
            until = partial(run.child, "confirmed", bank, self.bank.collect)
        verbs = {"late": late, "confirmed": until}
        if self.form == "two sleeps":
            verbs = {"later": partial(run.sleep, "later", self.deadline + 5), **verbs}
        if self.form == "alone":
            del verbs["confirmed"]
        return await self.race(
            dict(reversed(verbs.items())) if self.form == "sleep last" else verbs
        )

    async def race(self, verbs):
        winners = []

        async def branch(name, cancel=lambda: None):
            await verbs[name]()
            winners.append(name)
            cancel()

        if self.loop == "trio":
            async with trio.open_nursery() as nursery:
                for name in verbs:
                    nursery.start_soon(branch, name, nursery.cancel_scope.cancel)
        else:
            tasks = [asyncio.create_task(branch(name)) for name in verbs]
            try:
                await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)
        return winners[0]

    async def open(self, sim, keys="k", *, begins=True):
        self.web = await sim.start("web", entities=[self.bank], store=STORE)
        seeds = [self.web.address]
        await sim.start("host", entities=[self.order], store=STORE, seeds=seeds)
        await sim.converged()
        self.end = datetime.fromtimestamp(sim.wall() + self.deadline, UTC)
        for key in keys * begins:
            await self.web.entity(self.order, key).post(self.order.checkout)

    async def send(self, event="confirm", key="k"):
        kind = "bank" if self.form == "child" and event == "confirm" else "order"
        await self.web.entity(self.bank, key).call(self.bank.send, kind, event)

    async def ended(self, count=1, within=120):
        with trio.fail_after(within):
            while len(self.ends) < count:
                await trio.sleep(0.2)
        return self.ends


@Promise("post-beats-deadline")
@on_both_loops
@pytest.mark.parametrize("form", FORMS)
@simulated(seeds=range(2))
async def test_what_is_posted_in_time_wins_after_any_outage(sim, form, loop):
    rng = random.Random(f"{sim.seed} {form} {loop}")
    shop, store = Shop(form, loop, idle=rng.choice([2, 120])), sim.store(STORE)
    await shop.open(sim, "abcdef")
    store.latency(latency := rng.choice([0, 0.002, 0.05]), spread=latency)
    await trio.sleep(8)
    outage = rng.choice(["stop", "crash", "store"])
    if outage == "store":
        store.down("host")
    else:
        await getattr(sim, outage)("host")
    for key in "abcd":
        for event in rng.sample(["confirm", "visit", "visit"], 3):
            await shop.send(event, key)
    await shop.send("visit", "e")
    await trio.sleep(DEADLINE)
    for key in "abcdef":
        await shop.send("visit", key)
    if outage == "store":
        store.up("host")
    else:
        await sim.restart("host")
    expected = dict.fromkeys("abcd", "confirmed") | dict.fromkeys("ef", "late")
    assert await shop.ended(6) == expected


@Promise("post-beats-deadline")
@pytest.mark.parametrize("idle", [2, 120])
@pytest.mark.parametrize("form", ["timeout", "sleep first", "child"])
@once
async def test_a_failing_post_holds_it_until_the_rollback(sim, caplog, form, idle):
    shop = Shop(form, idle=idle)
    await shop.open(sim)
    await trio.sleep(1)
    shop.error = NameError()
    await shop.send("visit")
    await shop.send("confirm")  # it waits behind the visit, as does the child's outcome
    await sim.skip(300)
    await eventually(lambda: events(caplog, "deadline_waits"))
    assert not shop.ends
    assert "`posts --of order/k`" in events(caplog, "deadline_waits")[0].getMessage()
    shop.error = None
    assert await shop.ended(within=400) == {"k": "confirmed"}


@Promise("post-beats-deadline")
@once
async def test_a_later_post_that_waits_behind_it_does_not_hide_it(sim):
    shop = Shop("timeout", "trio", deadline=3)
    await shop.open(sim)
    await eventually(lambda: shop.starts)
    shop.error = OSError()
    await shop.send()
    await trio.sleep(4)
    await shop.send()
    await trio.sleep(30)
    posts = sim.store(STORE).execute("select due = 0 from ck_post order by id")
    assert (posts, shop.ends) == ([(0,), (1,)], {})
    shop.error = None
    assert await shop.ended() == {"k": "confirmed"}


@Promise("post-beats-deadline")
@once
async def test_a_later_post_that_fails_too_does_not_hide_it(sim):
    shop = Shop("timeout", "trio", deadline=3)
    await shop.open(sim)
    await eventually(lambda: shop.starts)
    shop.error = OSError()
    await shop.send()
    await trio.sleep(4)
    await shop.web.entity(shop.order, "k").post(shop.order.visit)
    await trio.sleep(5)
    failed = sim.store(STORE).execute("select count(*) from ck_post where due > 0")
    assert (failed, shop.ends) == ([(2,)], {})
    shop.error = None
    assert await shop.ended() == {"k": "confirmed"}


@Promise("post-beats-deadline")
@once
async def test_a_condition_behind_a_slow_handler_wins_on_a_busy_host(sim, monkeypatch):
    def submit_later(lane, *args, submit=WakeUpLane.submit):
        runtime = sim.nodes["host"]._runtime
        delay = 5 * (lane is runtime.entities.admission.deadlines)
        runtime.timers.call_after(delay, partial(submit, lane, *args))

    async def linger():
        await trio.sleep(1)
        await shop.web.entity(shop.order, "k").call(shop.order.linger)

    shop = Shop("sleep first")
    await shop.open(sim)
    await trio.sleep(DEADLINE - 1.5)
    monkeypatch.setattr(WakeUpLane, "submit", submit_later)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(linger)
        await shop.send("confirm_slowly")
    assert await shop.ended() == {"k": "confirmed"}


@Promise("post-beats-deadline")
@pytest.mark.parametrize("form", ["timeout", "sleep first", "block"])
@pytest.mark.parametrize(("sent", "end"), [(-0.1, "confirmed"), (0.1, "late")])
@once
async def test_a_post_of_the_last_moment_wins(sim, form, sent, end):
    shop = Shop(form, "trio", deadline=3)
    await shop.open(sim)
    await eventually(lambda: shop.starts)
    deadline = trio.current_time() + 3
    await trio.sleep(1)
    await sim.stop("host")
    await trio.sleep_until(deadline + sent)
    await shop.send()
    await trio.sleep(1)
    shop.error = OSError()  # so the deadline is ready first
    await sim.restart("host")
    await trio.sleep(2)
    shop.error = None
    assert await shop.ended() == {"k": end}


@Promise("post-beats-deadline")
@once
async def test_a_new_wait_whose_time_is_over_sees_an_earlier_post(sim):
    shop = Shop("absolute")
    await shop.open(sim, begins=False)
    shop.error = OSError()
    await shop.send()
    await sim.skip(DEADLINE + 1)
    await shop.web.entity(shop.order, "k").post(shop.order.checkout)
    await trio.sleep(5)
    shop.error = None
    assert await shop.ended() == {"k": "confirmed"}


@pytest.mark.parametrize("case", ["set aside", "later", "alone", "poll"])
@once
async def test_other_posts_and_other_waits_hold_nothing(sim, case):
    form = "alone" if case == "alone" else "timeout"
    shop = Shop(form, deadline=0 if case == "poll" else DEADLINE)
    shop.error = Rejected() if case == "set aside" else OSError()
    await shop.open(sim, begins=case != "poll")
    if case == "later":
        await trio.sleep(1)
        await sim.stop("host")
        await trio.sleep(DEADLINE)
    await shop.send()
    if case == "later":
        await sim.restart("host")
    elif case == "poll":
        await shop.web.entity(shop.order, "k").post(shop.order.checkout)
    assert await shop.ended(within=DEADLINE + 2) == {"k": "late"}
    assert sim.store(STORE).execute("select count(*) from ck_post") == [(1,)]


@Promise("replay-takes-same-path")
@once
async def test_postponed_deadlines_keep_their_order(sim):
    shop = Shop("two sleeps")
    await shop.open(sim, keys := "abcdef")
    shop.error = OSError()
    for key in keys:
        await shop.send("visit", key)
    await trio.sleep(DEADLINE + 20)
    assert not shop.ends
    shop.error = None
    assert await shop.ended(6) == dict.fromkeys(keys, "late")


@Promise("post-beats-deadline")
@once
async def test_it_is_parked_behind_a_held_post_until_that_is_dropped(sim):
    shop, store = Shop("timeout", idle=2), sim.store(STORE)
    await shop.open(sim)
    shop.error = OSError()
    await shop.send()
    await trio.sleep(5)
    await sim.stop("host")
    store.execute(f"update ck_post set due = {SET_ASIDE - 1}, tries = {HELD}")
    await sim.skip(HOUR)
    await sim.restart("host")
    await trio.sleep(20)
    starts = shop.starts
    await trio.sleep(200)
    assert not shop.ends
    assert 1 <= shop.starts - starts <= 4
    [(post,)] = store.execute("select id from ck_post")
    await posts(shop.web, action="drop", id=post)
    assert await shop.ended() == {"k": "late"}


@Promise("post-beats-deadline")
@once
async def test_a_read_that_fails_is_logged_and_repeated(sim, caplog):
    shop, store = Shop("timeout"), sim.store(STORE)
    await shop.open(sim)
    await trio.sleep(5)
    store.down("host")
    await trio.sleep(DEADLINE + 60)
    assert events(caplog, "tasks_not_read")
    assert not shop.ends
    store.up("host")
    assert await shop.ended(within=20) == {"k": "late"}


@Promise("post-beats-deadline")
@once
async def test_a_post_from_a_transaction_counts(sim):
    shop, store = Shop("timeout"), sim.store(STORE)
    await shop.open(sim, keys := "abcdef")
    store.latency(0.002, spread=0.002)
    await trio.sleep(5)
    await sim.stop("host")

    async def confirm():
        async with store.engine().begin() as db:
            for key in keys:
                await aio.using(db).entity(shop.order, key).post(shop.order.confirm)

    await aio.run(confirm)
    await trio.sleep(DEADLINE)
    await sim.restart("host")
    assert await shop.ended(6) == dict.fromkeys(keys, "confirmed")


@Promise("post-beats-deadline")
async def test_a_failing_post_holds_it_in_each_store(store_url):
    shop = Shop("timeout", "trio", deadline=0.5)
    shop.error = NameError()
    overdue = "select 1 from ck_post where due > 0 and {wall} > posted + 2000000"
    async with node_with(store_url, entities=[shop.order, shop.bank]) as shop.web:
        await shop.send()
        await shop.web.entity(shop.order, "k").post(shop.order.checkout)
        with trio.fail_after(60):
            while not await shop.web.store.database().read(overdue):
                await trio.sleep(0.1)
        assert not shop.ends
        shop.error = None
        assert await shop.ended() == {"k": "confirmed"}


@Promise("post-beats-deadline")
@once
async def test_a_stored_condition_that_begins_slowly_looks_first(sim, monkeypatch):
    async def enter_late(order, name, enter=StepOrder.enter, **options):
        await enter(order, name, **options)
        if name == "confirmed":  # as behind thousands of other branches
            await trio.sleep(2)

    shop = Shop("sleep first", "trio", idle=2)
    await shop.open(sim)
    await trio.sleep(10)
    await sim.stop("host")
    await shop.send()
    await trio.sleep(DEADLINE)
    monkeypatch.setattr(StepOrder, "enter", enter_late)
    await sim.restart("host")
    assert await shop.ended() == {"k": "confirmed"}
