"""A cancellable handler ends although its caller is killed or cut off, and cancels nothing."""

import asyncio  # noqa: TID251 - the same actors run on both libraries
from contextlib import suppress
from math import inf

import pytest
import trio

import clusterkit
from clusterkit import Config, aio, call
from clusterkit.errors import ClusterError
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])
on_both = pytest.mark.parametrize("front", [clusterkit, aio], ids=["trio", "asyncio"])
DOWN_AFTER = Config().down_after


async def start(sim, front, kind, ends, **options):
    class Worker(getattr(front, kind)):
        @call(**options)
        async def work(self, seconds, reply=False):
            if reply:
                self.caller.reply(None)
            try:
                await (asyncio if front is aio else trio).sleep(seconds)
            finally:
                ends.append(sim_time())

        @call
        async def block(self, seconds):
            await (asyncio if front is aio else trio).sleep(seconds)

    sim_time = trio.lowlevel.current_clock().current_time
    if kind == "Entity":
        cls = type(Worker)("Worker", (Worker,), {}, kind="worker")
        a = await sim.start("a", entities=[cls])
    else:
        a = await sim.start("a", actors={"worker": Worker})
    b = await sim.start("b", seeds=[a.address])
    await sim.converged()
    ref = b.entity(cls, "k") if kind == "Entity" else b.ref(Worker, "worker", at="a")
    return ref, Worker


async def attempt(ref, *message):
    with suppress(ClusterError):
        await ref.call(*message)


@Promise("lost-caller-cancels")
@on_both
@pytest.mark.parametrize("kind", ["GenServer", "Entity"])
@pytest.mark.parametrize(
    "options", [{"concurrent": True}, {"concurrent": 2}, {"cancellable": True}], ids=str
)
@pytest.mark.parametrize("fault", ["crash", "partition"])
@once
async def test_it_ends_down_after_after_the_timeout(sim, front, kind, options, fault):
    ends = []
    ref, cls = await start(sim, front, kind, ends, **options)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attempt, ref, cls.block, 3)  # the time in the mailbox counts
        await trio.sleep(1)
        sent = trio.current_time()
        nursery.start_soon(attempt, ref.within(20), cls.work, 1000)
        await trio.sleep(3)
        await sim.crash("b") if fault == "crash" else sim.network.partition("a", "b")
    await trio.sleep(60)
    assert ends == [pytest.approx(sent + 20 + DOWN_AFTER, abs=0.2)]


@Promise("lost-caller-cancels")
@on_both
@pytest.mark.parametrize(
    ("concurrent", "timeout", "reply"),
    [(True, inf, False), (True, 5, True), (False, 5, False)],
    ids=["no timeout", "answered early", "not cancellable"],
)
@once
async def test_other_handlers_run_to_their_end(sim, front, concurrent, timeout, reply):
    ends = []
    ref, cls = await start(sim, front, "GenServer", ends, concurrent=concurrent)
    sent = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(attempt, ref.within(timeout), cls.work, 50, reply)
        await trio.sleep(1)
        await sim.crash("b")
    await trio.sleep(60)
    assert ends == [pytest.approx(sent + 50, abs=0.2)]


@once
async def test_a_slow_call_outlasts_a_short_partition(sim):
    ref, cls = await start(sim, clusterkit, "GenServer", [], concurrent=True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ref.within(20).call, cls.work, 19.9)
        await trio.sleep(2)
        sim.network.partition("a", "b")
        await trio.sleep(1)
        sim.network.heal()
