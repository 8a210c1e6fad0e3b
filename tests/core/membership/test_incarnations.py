"""Clocks that were set back, and old processes that wake up, in whole clusters."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from clusterkit.errors import NameTaken
from clusterkit.node.creation import create_cluster
from clusterkit.testing import simulate
from tests.promises import Promise
from tests.sim.rings import form, members, until

HOUR = 3600.0


@asynccontextmanager
async def life(sim, host, *, off=0.0, **options):
    """Run `b` on a host whose clock is `off` seconds wrong."""
    platform = replace(sim.platform(host), wall_clock=lambda: sim.wall() + off)
    async with create_cluster(
        "b", host, 7022, cookie="simulated", platform=platform, **options
    ) as node:
        yield node


@pytest.mark.parametrize("first", ["a", "c"])
def test_a_node_joins_again_after_its_clock_was_set_back(first, sim_seed):
    """It has no state file. It meets a node that knows it, or one that does not."""

    async def main(sim):
        (a,) = await form(sim, "a")
        async with life(sim, "b", seeds=[a.address], on_exit="stay") as b:
            await until(lambda: members(a) == "ab", 5)
            sim.crash_host("b")
            b._ending.cut()
        c = await sim.start("c")
        seeds = [a.address, c.address] if first == "a" else [c.address, a.address]
        async with life(sim, "b", off=-HOUR, seeds=seeds) as b:
            await until(lambda: members(a) == members(b) == members(c) == "abc", 10)
            await trio.sleep(30)
            assert b.kernel.is_connected("a")
            assert b.kernel.is_connected("c")
            assert members(a) == members(b) == members(c) == "abc"

    simulate(main, seed=sim_seed)


@Promise("replaced-process-exits")
@pytest.mark.parametrize("restarted", ["", "a", "ac"])
def test_an_old_process_that_wakes_up_ends(restarted, sim_seed):
    """Its successor keeps the name, also if members restart meanwhile."""

    async def main(sim):
        a, c = await form(sim, "ac", disk=True)

        async def run_and_hang(task_status):
            async with life(sim, "old", seeds=[a.address, c.address]):
                await until(lambda: members(a) == members(c) == "abc", 5)
                await trio.sleep(1)
                sim.network.partition({"old"})
                task_status.started()
                await trio.sleep_forever()

        async def run_until_the_end(task_status):
            with pytest.raises(NameTaken, match="a later process of the name b"):
                await run_and_hang(task_status)

        async with trio.open_nursery() as nursery:
            await nursery.start(run_until_the_end)
            await trio.sleep(10)
            async with life(sim, "new", seeds=[a.address, c.address]) as b:
                await until(lambda: a.kernel.is_connected("b"), 5)
                await until(lambda: c.kernel.is_connected("b"), 5)
                await trio.sleep(5)
                for name in restarted:
                    await sim.crash(name)
                sim.network.heal()
                for name in restarted:
                    await sim.restart(name)
                with trio.fail_after(120):
                    while nursery.child_tasks:
                        await trio.sleep(1)
                await trio.sleep(10)
                for node in sim.nodes.values():
                    assert members(node) == "abc"
                    assert node.ring.get("b") == b.info

    simulate(main, seed=sim_seed)
