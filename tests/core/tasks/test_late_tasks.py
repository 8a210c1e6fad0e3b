"""An entity that goes on starting tasks during a move loses none that fit into its grace."""

from __future__ import annotations

import asyncio  # noqa: TID251
from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, Entity, aio, call, cast, task
from clusterkit.testing import simulated
from tests.entities.carts import hosts, key_at
from tests.promises import Promise

once = simulated(seeds=[0])
GRACE = 10


class Mailing:
    sleep = staticmethod(trio.sleep)

    def __init__(self, began, sent):
        self.began, self.sent = began, sent

    @call
    async def order(self, number, seconds=3):
        await self.send[str(number)].start(number, seconds)

    @call
    def where(self):
        return self.node.name

    @task(grace=GRACE)
    async def send(self, run, number, seconds):
        self.began.append(number)
        await self.work(number, seconds)
        self.sent.append(number)

    async def work(self, number, seconds):
        await self.sleep(seconds)


class Mailer(Mailing, Entity):
    @cast
    async def drop(self, number):
        await self.order(number)

    @call(concurrent=True)
    async def order_beside(self, number):
        await self.order(number)

    @call
    def is_sending(self, number):
        return self.send[str(number)].running


class AioMailer(Mailer, aio.Entity):
    sleep = staticmethod(asyncio.sleep)


class DurableMailer(Mailing, DurableEntity[None]):
    @task(durable=True, grace=GRACE)
    async def send(self, run, number, seconds):
        self.began.append(number)
        await self.work(number, seconds)
        self.sent.append(number)


async def play(sim, cls, send, way="stop", n=24, **options):
    """Send once a second while `a` gives up the key.

    Returns:
        The tasks that have begun, those that have ended, and the seconds that `a` has needed.
    """

    async def give_up():
        nonlocal took
        await trio.sleep(2.5)
        since = sim.now
        if way == "stop":
            await sim.stop("a")
        elif way == "leave":
            await a.gossip.leave()
        elif way == "remove":
            await b.gossip.remove("a")
        else:
            a.set_online(False)
        took = sim.now - since

    began, sent, took = [], [], 0
    factory = partial(cls, began, sent)
    web, a, b = await hosts(sim, "ab", factory, store="app.db", **options)
    ref = web.ref(cls, "cart", key=key_at(web, "a"))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(give_up)
        for number in range(n):
            nursery.start_soon(send, ref, number)
            await trio.sleep(1)
    await trio.sleep(8)
    assert await ref.call(cls.where) == "b"
    return began, sent, took


async def order(ref, number, *seconds):
    await ref.call(Mailing.order, number, *seconds)


@Promise("late-task-gets-grace")
@pytest.mark.parametrize(
    ("way", "cls"),
    [
        ("stop", Mailer),
        ("stop", DurableMailer),
        ("leave", AioMailer),
        ("remove", Mailer),
        ("offline", DurableMailer),
    ],
)
@once
async def test_short_tasks_that_overlap_all_end_and_run_once(sim, way, cls):
    began, sent, took = await play(sim, cls, order, way, n=18)
    assert sorted(began) == sorted(sent) == [*range(18)]
    assert took < GRACE + 4


@Promise("late-task-gets-grace")
@once
async def test_a_short_drain_timeout_leaves_time_for_the_wait(sim):
    _, sent, took = await play(sim, Mailer, order, config=Config(drain_timeout=1))
    assert sorted(sent) == [*range(24)]
    assert took < GRACE + 2


@Promise("move-holds-starters-back")
@pytest.mark.parametrize(("start", "handler"), [(2.2, 0), (1.5, 0.6)])
@once
async def test_a_held_call_has_time_left_for_slow_code(sim, start, handler):
    class Slow(Mailer):
        async def init(self):
            await trio.sleep(start)

        @call
        async def order(self, number):
            await trio.sleep(handler)
            await super().order(number)

    began, *_ = await play(sim, Slow, order)
    assert sorted(began) == [*range(24)]


@Promise("move-holds-starters-back")
@once
async def test_casts_that_start_tasks_go_to_the_next_host_in_order(sim):
    class Noting(Mailer):
        @cast
        async def drop(self, number):
            handled.append(number)
            await self.order(number)

    handled = []
    _, sent, _ = await play(sim, Noting, lambda ref, n: ref.cast(Mailer.drop, n))
    assert handled == sorted(sent) == [*range(24)]


@Promise("move-holds-starters-back")
@once
async def test_a_call_neither_overtakes_a_cast_nor_waits_behind_it(sim):
    async def send(ref, number):
        await ref.cast(Mailer.drop, number)
        await trio.sleep(0.1)
        with trio.fail_after(0.5):
            assert await ref.call(Mailer.is_sending, number)

    began, *_ = await play(sim, Mailer, send)
    assert sorted(began) == [*range(24)]


@Promise("move-holds-starters-back")
@pytest.mark.parametrize("event", [Mailer.order, Mailer.order_beside])
@once
async def test_other_calls_overtake_those_that_start_tasks(sim, event):
    async def send(ref, number):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ref.call, event, number)
            await trio.sleep(0.3)
            with trio.fail_after(0.2):
                await ref.call(Mailer.where)

    _, sent, _ = await play(sim, Mailer, send)
    assert sorted(sent) == [*range(24)]


@Promise("move-holds-starters-back")
@once
async def test_a_call_with_a_short_timeout_is_answered_in_time(sim):
    began, *_ = await play(sim, Mailer, lambda ref, n: order(ref.within(1), n))
    assert sorted(began) == [*range(24)]


@Promise("move-holds-starters-back")
@pytest.mark.parametrize("base", [Mailer, AioMailer, DurableMailer])
@pytest.mark.parametrize("by", ["itself", "another entity"])
@once
async def test_a_call_that_a_task_waits_for_is_not_held_back(sim, base, by):
    class Reporting(base):
        @call
        async def order(self, number, seconds=3):
            if seconds:
                await self.send[str(number)].start(number, seconds)

        @call
        async def relay(self, key):
            await self.node.ref(base, "cart", key=key).call(base.order, 0, 0)

        async def work(self, number, seconds):
            await self.sleep(seconds)
            since = sim.now
            if by == "itself":
                await self.ref.call(base.order, 0, 0)
            else:
                other = self.node.ref(Reporting, "cart", key="other")
                await other.call(Reporting.relay, self.key)
            waits.append(sim.now - since)

    waits = []
    _, sent, _ = await play(sim, Reporting, order, n=18)
    assert sorted(sent) == [*range(18)]
    assert max(waits) < 0.5


@Promise("late-task-gets-grace")
@once
async def test_the_ticks_that_start_tasks_wait_too(sim):
    class Polling(Mailer):
        idle = 100

        async def init(self):
            self.run_every(1, self.poll)

        async def poll(self):
            if len(self.began) < 18:
                await self.order(len(self.began))

    _, sent, _ = await play(sim, Polling, lambda ref, _: ref.call(Mailer.where))
    assert sent == [*range(18)]


@Promise("endless-tasks-are-cancelled")
@once
async def test_long_tasks_that_overlap_fail_no_call_and_delay_no_shutdown(sim):
    async def send(ref, number):
        since = sim.now
        await order(ref, number, 7)
        waits.append(sim.now - since)

    waits = []
    began, sent, took = await play(sim, Mailer, send)
    assert sorted(began) == [*range(24)]
    assert {*range(11)} < {*sent} < {*began}  # number 10 begins 7.5 s after the stop
    assert 3 < max(waits) < 4
    assert sum(wait > 0.5 for wait in waits) <= 4
    assert took < GRACE + 8.5


@Promise("late-task-gets-grace")
@once
async def test_the_only_host_lets_its_late_tasks_end(sim):
    began, sent = [], []
    web, a = await hosts(sim, "a", partial(Mailer, began, sent))
    ref = web.ref(Mailer, "cart", key="k")
    await order(ref, 0)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "a")
        while a.is_ready:
            await order(ref, len(began))
            await trio.sleep(0.9)
    assert len(began) > GRACE
    assert sent == began


@Promise("late-task-gets-grace")
@once
async def test_the_overtime_comes_out_of_the_time_of_the_shutdown(sim):
    class Hanging(Mailer):
        async def terminate(self, reason):
            await trio.sleep_forever()

    web, *_ = await hosts(sim, "ab", partial(Hanging, [], []))
    ref = web.ref(Hanging, "cart", key=key_at(web, "a"))
    await order(ref, 0, 9)
    with trio.fail_after(GRACE + 2 * 10):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sim.stop, "a")
            await trio.sleep(8)
            await order(ref, 1, 1000)


@Promise("late-task-gets-grace")
@pytest.mark.parametrize("cls", [Mailer, AioMailer, DurableMailer])
@pytest.mark.parametrize("slow", ["init", "handler"])
@once
async def test_the_last_host_waits_for_a_task_that_is_about_to_start(sim, cls, slow):
    class Slow(cls):
        async def init(self):
            await self.sleep(slow == "init")

        @call
        async def order_later(self):
            await self.sleep(slow == "handler")
            await self.order(1)

    began, sent = [], []
    web, _ = await hosts(sim, "a", partial(Slow, began, sent), store="app.db")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(web.ref(Slow, "cart", key="k").call, Slow.order_later)
        await trio.sleep(0.3)
        await sim.stop("a")
    assert began == sent == [1]
