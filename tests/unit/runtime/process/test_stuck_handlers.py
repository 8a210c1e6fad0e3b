"""Handlers that await for ever are named in the log, with the line where they wait."""

from __future__ import annotations

import linecache
from math import inf

import pytest
import trio

from clusterkit import Config, Entity, GenServer, Supervisor, call, cast, later, stream
from clusterkit.actors.time_limits import waiting_line
from clusterkit.runtime.process import stuck_handlers as stuck
from clusterkit.testing import simulated
from tests.unit.nodes import alone, virtual

SOON = {"stuck_after": 4.0, "drain_timeout": 0.5}


async def request():
    await trio.Event().wait()  # the server hangs


def warnings(caplog, event="handler_stuck"):
    return [r.fields for r in caplog.records if getattr(r, "event", "") == event]


def source_at(place):
    file, _, number = place.rpartition(":")
    return linecache.getline(file, int(number))


class Hanging(GenServer):
    def __init__(self, where=""):
        self.where = where

    async def init(self):
        if self.where == "init":
            await request()
        if self.where == "handle_info":
            self.send_after(0, "tick")

    async def terminate(self, reason):
        if self.where == "terminate":
            await request()

    async def handle_info(self, message):
        await request()

    async def handle_call(self, event, args, kwargs):
        await request()

    @call
    async def pay(self):
        await request()

    @cast
    async def note(self):
        await request()

    @call(concurrent=True)
    async def find(self):
        await request()

    @cast(concurrent=True)
    async def send(self):
        await request()

    @cast(time_limit=0.5)
    async def shielded(self):
        with trio.move_on_after(7) as scope:
            scope.shield = True
            await request()


async def provoke(node, handler):
    await node.start("x", Hanging, handler)
    if handler in ("pay", "find", "unmarked"):
        await node.call("x", handler, timeout=inf)
    elif handler in ("note", "send", "shielded"):
        await node.cast("x", handler)
    elif handler == "terminate":
        await node.stop("x")


@pytest.mark.parametrize(
    "handler",
    [
        *"pay note find send unmarked handle_info init terminate".split(),  # noqa: SIM905
        pytest.param("shielded", marks=pytest.mark.trio_only("asyncio has no shield")),
    ],
)
@virtual
async def test_a_handler_that_hangs_is_named_once_with_its_line(handler, caplog):
    async with alone(config=SOON) as node, trio.open_nursery() as nursery:
        nursery.start_soon(provoke, node, handler)
        await trio.sleep(3.9)
        assert not warnings(caplog)
        await trio.sleep(12)
        nursery.cancel_scope.cancel()
    (found,) = warnings(caplog)
    assert (found["actor"], found["handler"]) == ("x", handler)
    assert "the server hangs" in source_at(found["at"])


@virtual
async def test_a_serial_handler_that_retries_for_ever_is_named(caplog):
    class Retrying(GenServer):
        @cast
        async def connect(self):
            while True:
                await trio.sleep(0.5)

    async with alone(config=SOON, actors={"x": Retrying}) as node:
        await node.cast("x", "connect")
        await trio.sleep(6)
    assert [found["handler"] for found in warnings(caplog)] == ["connect"]
    assert "trio.sleep(0.5)" in source_at(warnings(caplog, "actor_cut")[0]["at"])


class Patient(Supervisor):
    intensity = (0, 1.0, 1000.0)

    @cast
    async def step(self):
        await trio.sleep(1)

    @cast(time_limit=inf)
    async def unlimited(self):
        await request()

    @cast(time_limit=30)
    async def limited(self):
        await request()

    @cast(concurrent=True)
    async def hourly(self):
        await trio.sleep(3600)

    @cast(concurrent=True)
    async def listen(self):
        async with self.node.events() as events:
            async for _ in events:
                pass

    @cast(concurrent=True)
    async def poll(self):
        async def again():
            while True:
                with trio.move_on_after(1.5):
                    await request()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(again)

    @call
    async def promise(self):
        return later()

    @stream
    async def feed(self, stream):
        await request()


@virtual
async def test_what_rightly_takes_long_raises_no_alarm(caplog):
    casts = ("unlimited", "limited", "hourly", "listen", "poll")
    actors = dict.fromkeys(("busy", "paused", "other", *casts), Patient)
    async with alone(config=SOON, actors=actors) as node:
        for event in casts:
            await node.cast(event, event)
        node._runtime.local("paused").pause()
        for _ in range(20):
            await node.cast("busy", "step")
            await node.cast("paused", "step")
        with trio.move_on_after(15):
            async with node.stream("other", "feed", timeout=inf):
                await node.call("other", "promise", timeout=inf)
        assert not warnings(caplog)


class Cart(Entity):
    @cast
    async def pay(self):
        await request()

    @call
    async def expire(self):
        await self.remind("expiry", after=1)

    async def handle_reminder(self, reminder):
        await request()


@simulated(seeds=[0])
async def test_entities_and_their_reminders_are_named_within_a_limit(sim, caplog):
    options = {"store": "app.db", "entities": {"cart": Cart}, "config": Config(**SOON)}
    node = await sim.start("a", **options)
    await node.call("cart/ann", "expire")
    await trio.sleep(8)
    (found,) = warnings(caplog)
    assert (found["actor"], found["handler"]) == ("cart/ann", "handle_reminder")
    assert "the server hangs" in source_at(found["at"])
    caplog.clear()
    for key in range(stuck.YIELD_EVERY + 1):
        await node.cast(f"cart/{key}", "pay")
    await trio.sleep(8)
    assert len(warnings(caplog)) == stuck.MAX_LINES
    more = stuck.YIELD_EVERY + 1 - stuck.MAX_LINES
    assert warnings(caplog, "handlers_stuck") == [{"more": more}]


def installed(package, source, **names):
    """Return the function `f` of a package that is installed like a library."""
    names |= {"__name__": f"{package}.module", "trio": trio}
    exec(compile(source, f"/lib/site-packages/{package}.py", "exec"), names)
    return names["f"]


@virtual
async def test_the_line_is_that_of_the_application_not_of_a_library():
    get = installed("http_client", "async def f(): await trio.sleep_forever()")
    shop = installed("shop", "async def f():\n await get()", get=get)

    async def own():
        await get()  # own code

    retried = installed("retrying", "async def f(): await own()", own=own)
    async with trio.open_nursery() as nursery:
        for function in (shop, retried):
            nursery.start_soon(function, name=function.__module__)
        await trio.sleep(1)
        lines = {task.name: waiting_line(task) for task in nursery.child_tasks}
        nursery.cancel_scope.cancel()
    assert lines["shop.module"] == "/lib/site-packages/shop.py:2"
    assert "own code" in source_at(lines["retrying.module"])


class Sleepy(GenServer):
    @cast(concurrent=True)
    async def doze(self, seconds):
        await trio.sleep(seconds)


@pytest.mark.parametrize(("seconds", "is_stuck"), [(3600, False), (inf, True)])
@simulated(seeds=[0])
async def test_only_a_sleep_without_end_is_stuck_also_in_the_simulator(
    sim, seconds, is_stuck, caplog
):
    node = await sim.start("a", actors={"x": Sleepy}, config=Config(**SOON))
    await node.cast("x", "doze", seconds)
    await trio.sleep(20)
    assert bool(warnings(caplog)) == is_stuck
