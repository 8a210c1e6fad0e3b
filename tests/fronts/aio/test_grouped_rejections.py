"""A `Rejected` that leaves a nursery or a `TaskGroup` is a rejection."""

from __future__ import annotations

import asyncio

import pytest
import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Middleware,
    Rejected,
    aio,
    call,
    stream,
    task,
)
from clusterkit.errors import RemoteFault
from clusterkit.events import PostSetAside
from clusterkit.testing import simulated
from tests.durable.tills import STORE, Short

once = simulated(seeds=[0])


async def fail(error):
    raise error


async def in_nursery(*, has_bug=False):
    async with trio.open_nursery() as outer:
        outer.start_soon(trio.sleep_forever)
        async with trio.open_nursery() as inner:
            inner.start_soon(fail, Short(1))
            inner.start_soon(fail, OSError() if has_bug else Short(1))


async def in_task_group(*, has_bug=False):
    async with asyncio.TaskGroup() as outer:
        outer.create_task(asyncio.Event().wait())
        async with asyncio.TaskGroup() as inner:
            inner.create_task(fail(Short(1)))
            inner.create_task(fail(OSError() if has_bug else Short(1)))


class Errors(Middleware):
    def __init__(self):
        self.seen = []

    def incoming(self, message):
        try:
            yield
        except Exception as error:
            self.seen.append(type(error))
            raise


@pytest.mark.parametrize("is_watched", [True, False])
@pytest.mark.parametrize(
    ("base", "group"), [(GenServer, in_nursery), (aio.GenServer, in_task_group)]
)
@once
async def test_an_actor_rejects_and_keeps_running(sim, base, group, is_watched):
    class Shop(base):
        @call
        async def serial(self, has_bug):
            await group(has_bug=has_bug)

        @call(concurrent=True, cancellable=True, time_limit=9)
        async def beside(self):
            await group()

        @stream
        async def flow(self, out):
            await group()

    errors = Errors()
    a = await sim.start("a", actors={"shop": Shop}, middleware=[errors] * is_watched)
    shop = a.ref(Shop, "shop")
    with pytest.raises(Short):
        await shop.call(Shop.serial, has_bug=False)
    with pytest.raises(Short):
        await shop.call(Shop.beside)
    with pytest.raises(Short):
        async with shop.stream(Shop.flow) as flow:
            await flow.result()
    assert errors.seen == [Short] * 3 * is_watched
    assert a.statistics().actors[-1].restarts == 0
    with pytest.raises(RemoteFault, match="ExceptionGroup"):
        await shop.call(Shop.serial, has_bug=True)


@pytest.mark.parametrize("base", [Entity, DurableEntity[int]])
@once
async def test_a_reminder_rejects_without_a_crash(sim, base, caplog):
    class Clock(base, kind="clock"):
        @call
        async def wind(self):
            await self.remind("ring", after=1)

        async def handle_reminder(self, reminder):
            await in_nursery()

    a = await sim.start(
        "a", entities=[Clock], store=STORE, middleware=[errors := Errors()]
    )
    await a.entity(Clock, "k").call(Clock.wind)
    await trio.sleep(5)
    assert set(errors.seen) == {Short}
    assert "actor_crashed" not in caplog.text


@pytest.mark.parametrize(
    ("base", "group"), [(DurableEntity, in_nursery), (aio.DurableEntity, in_task_group)]
)
@once
async def test_a_durable_entity_undoes_its_turn(sim, base, group, caplog):
    runs = []

    class Cart(base[int], kind="cart"):
        @call
        async def buy(self, has_bug=False):
            runs.append("buy")
            self.state += 1
            await group(has_bug=has_bug)

        @call
        async def begin(self):
            await self.work.start()

        @task
        async def work(self, run):
            try:
                async with run.turn():
                    self.state += 1
                    await group()
            except Rejected as error:
                runs.append(type(error))

        @call
        def count(self):
            return self.state

    a = await sim.start(
        "a", entities=[Cart], store=STORE, middleware=[errors := Errors()]
    )
    cart = a.entity(Cart, "ann")
    for _ in "12":
        with pytest.raises(Short):
            await cart.idempotent("one").call(Cart.buy)
    async with a.events(PostSetAside) as events:
        await cart.post(Cart.buy)
        await anext(events)
    await cart.call(Cart.begin)
    await trio.sleep(5)
    assert runs == ["buy", "buy", Short]
    assert errors.seen == [Short] * 3
    assert await cart.call(Cart.count) == 0
    assert "actor_crashed" not in caplog.text
    with pytest.raises(RemoteFault, match="ExceptionGroup"):
        await cart.call(Cart.buy, has_bug=True)
