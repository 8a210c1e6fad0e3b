"""`run_every` in an entity: one timer through crashes, moves and idle stops, and the refusals."""

from __future__ import annotations

import asyncio  # noqa: TID251 - actors of both kinds
from math import inf
from typing import ClassVar

import pytest
import trio

import clusterkit
from clusterkit import aio, call
from clusterkit.errors import RemoteFault
from clusterkit.testing import simulated
from tests.promises import Promise

once = simulated(seeds=[0])


@pytest.fixture(params=[clusterkit, aio], ids=["trio", "asyncio"])
def front(request):
    return request.param


def room_class(base, idle_after=inf, period=1):
    class Room(base, kind="room"):
        idle = idle_after
        ticks: ClassVar = []
        bad_tick = ending = 0

        def init(self):
            self.run_every(period, self.tick)

        def tick(self):
            self.ticks.append(self)
            if len(self.ticks) == self.bad_tick:
                raise ConnectionError

        async def terminate(self, reason):
            library = asyncio if isinstance(self, aio.GenServer) else trio
            await library.sleep(self.ending)

        @call
        def host(self):
            return self.node.name

    return Room


async def assert_one_timer(cls):
    """Check that a later instance than the first gets one tick a second."""
    await trio.sleep(10.25)
    first = cls.ticks[0]
    cls.ticks[:] = [first] * 100  # beyond `bad_tick`
    await trio.sleep(5)
    assert cls.ticks[100:] == [cls.ticks[-1]] * 5
    assert cls.ticks[-1] is not first


@Promise("ticks-keep-time", "timer-survives-crash")
@pytest.mark.parametrize("ending", [0, 2])
@once
async def test_one_timer_runs_after_a_crash_of_the_tick(sim, front, ending):
    cls = room_class(front.Entity)
    cls.bad_tick, cls.ending = 2, ending
    await (await sim.entity(cls)).call(cls.host)
    await assert_one_timer(cls)


@Promise("timer-survives-move")
@once
async def test_one_timer_runs_after_a_move(sim, front):
    cls = room_class(front.Entity)
    a = await sim.start("a", entities=[cls])
    await sim.start("b", entities=[cls], seeds=[a.address])
    await sim.converged()
    host = await a.entity(cls, 1).call(cls.host)
    await trio.sleep(1.5)
    await sim.stop(host)
    await assert_one_timer(cls)


@once
async def test_ticks_keep_no_idle_entity_alive(sim, front):
    cls = room_class(front.Entity, idle_after=5)
    room = await sim.entity(cls)
    await room.call(cls.host)
    await trio.sleep(30)
    assert 4 <= len(cls.ticks) <= 8
    await room.call(cls.host)
    before = len(cls.ticks)
    await trio.sleep(3.5)
    assert len(cls.ticks) == before + 3


@pytest.mark.parametrize(
    ("base", "options", "remedy"),
    [
        (aio.Entity, {"idle_after": None}, "set idle = math.inf.* keyword always="),
        (aio.Entity, {"period": 301}, "keep the due time in the state"),
        (aio.DurableEntity[int], {}, "is durable, .* use await self.remind"),
    ],
    ids=["idle", "period", "durable"],
)
@once
async def test_ticks_that_could_silently_end_are_refused(sim, base, options, remedy):
    cls = room_class(base, **options)
    with pytest.raises(RemoteFault, match=f"ConfigError.*{remedy}"):
        await (await sim.entity(cls)).call(cls.host)


@once
async def test_the_longest_period_is_five_minutes(sim):
    cls = room_class(clusterkit.Entity, period=300)
    assert await (await sim.entity(cls)).call(cls.host)
