"""A first node has no seeds. Its restart leaves the master in office."""

from __future__ import annotations

import pytest
import trio

from clusterkit.testing import simulate
from tests.sim.rings import Listed, at, members, until


async def restart_beside_master(sim, end, away, patience=1.0):
    """Make c the master, restart a as the heaviest candidate, and check c's term."""
    master = sim.nodes["c"]
    await until(lambda: members(master) == "abc")
    master.masters.stand()
    await until(lambda: master.masters.is_master)
    epoch = master.masters.epoch
    await (sim.stop("a") if end == "stop" else sim.crash("a", silent=end == "silent"))
    await trio.sleep(away * sim.rng.uniform(0.7, 1.3))
    again = await sim.restart("a")
    again.masters.stand(weight=9, patience=patience)
    await trio.sleep(8)
    assert again.masters.all() == master.masters.all() == (epoch,)


@pytest.mark.parametrize("patience", [0, 1])
@pytest.mark.parametrize("away", [0.1, 7, 80])
@pytest.mark.parametrize("end", ["stop", "crash", "silent"])
def test_a_seed_that_restarts_does_not_replace_the_master(
    sim_seed, end, away, patience
):
    async def main(sim):
        await sim.start("a")
        await sim.start("b", seeds=[at("a")])
        await sim.start("c", seeds=[at("b")])
        await restart_beside_master(sim, end, away, patience)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize("end", ["stop", "crash"])
@pytest.mark.parametrize("away", [1, 25])
def test_a_member_that_is_no_seed_does_not_replace_the_master(sim_seed, end, away):
    async def main(sim):
        await sim.start("a", on_exit="stay")
        for name in "bc":
            await (await sim.start(name)).meet(at("a"))
        await restart_beside_master(sim, end, away)

    simulate(main, seed=sim_seed)


class Slow(Listed):
    async def run(self, found, node):
        await trio.sleep(2)
        await super().run(found, node)


def test_a_node_waits_for_a_slow_source(sim_seed):
    async def main(sim):
        for name in "abc":
            await sim.start(name, discover=Slow(at("c")))
        await restart_beside_master(sim, "stop", away=3)

    simulate(main, seed=sim_seed)


@pytest.mark.parametrize(("discover", "within"), [(False, 1.1), (True, 5.5)])
def test_a_node_that_stays_alone_becomes_the_master(discover, within):
    async def main(sim):
        a = await sim.start("a", discover=discover)
        a.masters.stand()
        await until(lambda: a.masters.is_master, within)

    simulate(main)
