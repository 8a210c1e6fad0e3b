"""A node logs why it drops or returns each cast."""

from __future__ import annotations

import logging
from collections import Counter

import pytest
import trio

from clusterkit import Config, GenServer, cast

from .scenes import once


class Worker(GenServer):
    @cast
    async def work(self, seconds):
        await trio.sleep(seconds)

    @cast
    def crash(self):
        raise RuntimeError

    async def terminate(self, _reason):
        await trio.sleep(0.2)


class Keeper(Worker, keep_casts=True):
    pass


@pytest.fixture
def fates(caplog):
    def count():
        found = Counter()
        for it in (r.fields for r in caplog.records if r.name == "clusterkit.casts"):
            assert (it["node"], it["actor"]) == ("a", "w")
            found[it["fate"], it["reason"]] += it["n"]
        return found

    caplog.set_level(logging.DEBUG, "clusterkit.casts")
    return count


@pytest.mark.parametrize(
    ("cls", "reason"), [(Worker, "actor_ended"), (Keeper, "crash_loop")]
)
@once
async def test_crashes_drop_casts(sim, fates, cls, reason):
    a = await sim.start("a", actors={"w": cls})
    await a.cast("w", "work", 1)
    for _ in range(30):
        await a.cast("w", "crash")
    await trio.sleep(10)
    assert fates() == {("dropped", reason): a.statistics().dropped["actor_ended"]}


@once
async def test_a_stopped_actor_takes_no_cast(sim, fates):
    a = await sim.start("a", actors={"w": Worker})
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.stop, "w")
        await trio.sleep(0.1)
        await a.cast("w", "work", 0)
    await a.cast("w", "work", 0)
    assert fates() == {("dropped", "stopped"): 1, ("dropped", "no_actor"): 1}


@once
async def test_local_casts_end_with_the_time(sim, fates):
    a = await sim.start("a", actors={"w": Worker})
    for _ in range(3):
        await a.cast("w", "work", 60)
    await sim.stop("a")
    assert fates() == {("dropped", "cut"): 1, ("dropped", "out_of_time"): 2}


@pytest.mark.parametrize(
    ("seconds", "count", "reason"),
    [(2, 2, "stopped"), (8, 2, "out_of_time"), (2, 16, "door_full")],
)
@once
async def test_held_casts_go_back(sim, fates, seconds, count, reason):
    options = {"config": Config(window_records=16), "disk": True}
    a = await sim.start("a", actors={"w": Worker}, **options)
    b = await sim.start("b", seeds=[a.address], **options)
    await sim.converged()
    await a.cast("w", "work", seconds)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sim.stop, "a")
        await trio.sleep(1)
        for _ in range(count):
            await b.cast("w@a", "work", 0)
    assert fates() == {("returned", reason): count}
