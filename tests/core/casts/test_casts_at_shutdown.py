"""Casts that a shutdown cuts off are counted, by the time that it returns."""

from __future__ import annotations

import pytest
import trio

from clusterkit import Entity, GenServer, cast
from clusterkit.events import Dropped
from clusterkit.node.node import cut_off
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.sim.rings import listening

once = simulated(seeds=[0])


def worker(base, done):
    class Worker(base):
        @cast
        async def work(self):
            await trio.sleep(0.5)
            done.append(1)

    return Worker


@Promise("lost-cast-leaves-trace")
@pytest.mark.parametrize("target", ["worker/1", "named"])
@once
async def test_casts_in_a_mailbox_are_dropped(sim, target):
    done = []
    a = await sim.start(
        "a",
        entities={"worker": worker(Entity, done)},
        actors={"named": worker(GenServer, done)},
    )
    for _ in range(100):
        await a.cast(target, "work")
    async with listening(a, Dropped) as heard:
        await a.shutdown()
        await trio.sleep(0.01)
    left = 100 - len(done)
    assert left > 0
    assert a.statistics().dropped == {"actor_ended": left}
    assert sum(event.n for event in heard) == left
    await sim.stop("a")
    assert a.statistics().dropped == {"actor_ended": left}


@Promise("lost-cast-leaves-trace")
@once
async def test_casts_are_counted_if_the_shutdown_is_cut_short(sim):
    done = []
    a = await sim.start("a", actors={"named": worker(GenServer, done)})
    for _ in range(100):
        await a.cast("named", "work")
    await trio.sleep(1.2)
    cut_off(a)
    await sim.stop("a")
    assert a.statistics().dropped == {"actor_ended": 100 - len(done)}


@Promise("lost-cast-leaves-trace")
@Promise("undelivered-event")
@once
async def test_casts_for_a_node_that_is_away_are_undelivered(sim):
    a, b = await sim.start("a"), await sim.start("b")
    await a.meet(b.address)
    await sim.crash("b")
    for _ in range(5):
        await a.cast("named@b", "work")
    await a.shutdown(timeout=0.5)
    assert a.statistics().undelivered == {"b": 5}
