"""Actors that pause before a restart, since what they need is away for a while."""

from __future__ import annotations

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.errors import ActorDown, RemoteFault
from clusterkit.events import ActorGaveUp, ActorWaits
from tests.promises import Promise
from tests.unit.nodes import alone, hearing, statistics_of, virtual
from tests.waiting import until


class Outage:
    """A dependency that can be away."""

    def __init__(self):
        self.away = False
        self.tries = []

    def connect(self):
        self.tries.append(trio.current_time())
        if self.away:
            raise OSError("away")


class Store(GenServer):
    intensity = (3, 5.0, 10.0)

    def __init__(self, outage):
        self.outage = outage
        self.values = []

    async def init(self):
        self.outage.connect()

    @cast
    async def put(self, value):
        self.values.append(value)

    @cast
    async def crash(self):
        raise ValueError("no")

    @call
    async def read(self):
        self.outage.connect()
        return self.values


@Promise("supervisor-keeps-restarting")
@virtual
@pytest.mark.parametrize("seconds", [2, 10, 60, 300])
async def test_an_actor_comes_back_soon_after_what_it_needs(seconds):
    outage = Outage()
    async with alone() as node, hearing(node, ActorGaveUp, ActorWaits) as heard:
        ref = await node.start("store", Store, outage)
        outage.away = True
        with pytest.raises(RemoteFault):
            await ref.call(Store.read)
        await trio.sleep(seconds)
        outage.away = False
        back = trio.current_time()
        await until(lambda: statistics_of(node, "store").state == "running")
        assert trio.current_time() - back <= 10.0
        assert len(outage.tries) <= 9 + seconds / 5
        assert await ref.call(Store.read) == []
    pauses = [event.seconds for event in heard]
    assert all(isinstance(event, ActorWaits) for event in heard)
    assert all(0.25 <= pause <= 10.0 for pause in pauses)


@Promise("cast-is-handled")
@virtual
async def test_in_a_pause_calls_fail_at_once_and_casts_wait():
    outage = Outage()
    async with alone() as node, hearing(node, ActorWaits) as heard:
        ref = await node.start("store", Store, outage)
        outage.away = True
        with pytest.raises(RemoteFault):
            await ref.call(Store.read)
        await until(lambda: len(heard) == 3)
        outage.away = False
        began = trio.current_time()
        with pytest.raises(ActorDown, match="restarted later"):
            await ref.call(Store.read)
        assert trio.current_time() - began < 0.1
        await ref.cast(Store.put, 1)
        await until(lambda: statistics_of(node, "store").state == "running")
        assert await ref.call(Store.read) == [1]


@Promise("lost-cast-leaves-trace")
@virtual
async def test_an_actor_can_be_stopped_in_a_pause():
    outage = Outage()
    async with alone() as node, hearing(node, ActorWaits) as heard:
        ref = await node.start("store", Store, outage)
        outage.away = True
        with pytest.raises(RemoteFault):
            await ref.call(Store.read)
        await until(lambda: heard)
        await ref.cast(Store.put, 1)
        began = trio.current_time()
        await node.stop("store")
        assert trio.current_time() - began < 0.1
        assert statistics_of(node, "store") is None
        assert node.statistics().dropped["actor_ended"] == 1


@Promise("supervisor-keeps-restarting")
@virtual
async def test_a_run_longer_than_the_last_pause_ends_the_pauses():
    async with alone() as node, hearing(node, ActorWaits) as heard:
        await node.start("store", Store, Outage())

        async def crash(times):
            heard.clear()
            for _ in range(times):
                restarts = statistics_of(node, "store").restarts
                await node.cast("store", "crash")
                await until(
                    lambda n=restarts: statistics_of(node, "store").restarts > n
                )
            return len(heard)

        assert await crash(3) == 0
        assert await crash(2) == 2
        await trio.sleep(4)
        assert await crash(1) == 1
        await trio.sleep(6)
        assert await crash(3) == 0
        assert await crash(1) == 1
