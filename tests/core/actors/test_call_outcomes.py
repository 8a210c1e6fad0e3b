"""A call runs at most once, ends within its timeout, and says whether it may have run."""

from __future__ import annotations

from contextlib import asynccontextmanager

import pytest
import trio

from clusterkit import Entity, GenServer, call, cast
from clusterkit.errors import ActorDown, CallTimeout, NodeDown, RemoteFault
from clusterkit.testing import simulated
from tests.entities.carts import hosts, key_at
from tests.promises import Promise

once = simulated(seeds=[0])
to_each = pytest.mark.parametrize("kind", ["actor", "entity"])
from_each = pytest.mark.parametrize("sender", ["a", "web"])


def worker(base, ran):
    class Worker(base):
        @call
        async def work(self, name, seconds=0):
            ran.append(name)
            await trio.sleep(seconds)
            return name

        @call(concurrent=True)
        async def beside(self, name, seconds):
            return await self.work(name, seconds)

        @cast
        def note(self, name):
            ran.append(name)

        @call
        def crash(self):
            ran.append("crash")
            raise ValueError

    return Worker


async def start(sim, kind, sender="web", names="a"):
    """Return the sending node, the name of a worker on `a`, and what all workers have run."""
    ran = []
    actors = {"worker": worker(GenServer, ran)}
    web, *_ = await hosts(sim, names, worker(Entity, ran), actors=actors)
    to = "worker@a" if kind == "actor" else f"cart/{key_at(web, 'a')}"
    await sim.nodes[sender].call(to, "work", "first")
    ran.clear()
    return sim.nodes[sender], to, ran


@asynccontextmanager
async def failing(error, node, *message):
    """Make a call that has begun before the block, and fails; yield the list of its error."""
    errors = []

    async def ask():
        with pytest.raises(error) as caught:
            await node.call(*message, timeout=60)
        errors.append(caught.value)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(ask)
        await trio.sleep(0.1)
        yield errors


@Promise("call-ends-in-time")
@to_each
@from_each
@once
async def test_a_call_has_its_whole_timeout_and_no_more(sim, kind, sender):
    node, to, ran = await start(sim, kind, sender)
    assert await node.call(to, "work", "in time", 4.95) == "in time"
    began = sim.now
    with pytest.raises(CallTimeout) as caught:
        await node.call(to, "work", "late", 5.05)
    assert sim.now - began == pytest.approx(5)
    assert caught.value.outcome == "unknown"
    await trio.sleep(10)
    assert ran == ["in time", "late"]


@Promise("call-ends-in-time")
@pytest.mark.parametrize("is_sent", [True, False])
@once
async def test_a_timeout_says_not_sent_only_if_the_call_never_runs(sim, is_sent):
    node, to, ran = await start(sim, "actor")
    sim.partition({"web"})
    if not is_sent:
        sim.cut("a", "web")
        await trio.sleep(0.05)
    with pytest.raises(CallTimeout) as caught:
        await node.call(to, "work", "doubtful", timeout=0.5)
    assert caught.value.outcome == ("unknown" if is_sent else "not sent")
    sim.heal()
    await trio.sleep(5)
    assert is_sent or ran == []


@Promise("call-ends-in-time")
@once
async def test_the_wait_for_a_host_counts_towards_the_timeout(sim):
    node, to, ran = await start(sim, "entity")
    await sim.stop("a")
    async with trio.open_nursery() as nursery:

        async def restart():
            await trio.sleep(2)
            await sim.restart("a")

        nursery.start_soon(restart)
        began = sim.now
        with pytest.raises(CallTimeout):
            await node.call(to, "work", "late", 4)
        assert 4.9 <= sim.now - began <= 5
    assert ran == ["late"]


@Promise("call-at-most-once")
@Promise("call-ends-in-time")
@to_each
@once
async def test_a_call_whose_host_is_killed_is_not_repeated(sim, kind):
    node, to, ran = await start(sim, kind, names="ab")
    async with failing(NodeDown, node, to, "work", "cut", 1) as errors:
        await sim.crash("a")
        await sim.restart("a")
    await trio.sleep(10)
    assert (errors[0].outcome, ran) == ("unknown", ["cut"])


@Promise("call-at-most-once")
@Promise("call-ends-in-time")
@to_each
@pytest.mark.parametrize("sender", ["b", "web"])
@once
async def test_a_call_that_has_run_unacknowledged_is_not_repeated(sim, kind, sender):
    node, to, ran = await start(sim, kind, sender, names="ab")
    sim.delay("a", sender, 0.08)  # the host is killed before a round trip has passed
    async with failing(NodeDown, node, to, "work", "cut", 1) as errors:
        assert ran == ["cut"]
        await sim.crash("a")
        await sim.restart("a")
    await trio.sleep(10)
    assert (errors[0].outcome, ran) == ("unknown", ["cut"])


@Promise("call-at-most-once")
@Promise("call-ends-in-time")
@to_each
@from_each
@once
async def test_the_calls_that_a_crash_ends_are_not_repeated(sim, kind, sender):
    node, to, ran = await start(sim, kind, sender)
    async with failing(ActorDown, node, to, "beside", "cut", 1):
        with pytest.raises(RemoteFault):
            await node.call(to, "crash")
    await trio.sleep(10)
    assert ran == ["cut", "crash"]


@Promise("call-at-most-once")
@Promise("cast-is-handled")
@to_each
@from_each
@once
async def test_calls_and_casts_queue_in_one_order(sim, kind, sender):
    node, to, ran = await start(sim, kind, sender)
    async with trio.open_nursery() as nursery:
        for n in range(0, 12, 2):
            nursery.start_soon(node.call, to, "work", n, 0.1)
            await trio.sleep(0.001)
            await node.cast(to, "note", n + 1)
    await node.call(to, "work", 12)
    assert ran == list(range(13))
