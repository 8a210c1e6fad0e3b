"""A simulated process shares no random numbers with an earlier one on its host."""

from contextlib import suppress

import pytest

from clusterkit import GenServer, Supervisor, create_cluster
from clusterkit.errors import LockLost
from clusterkit.testing import simulate, simulated
from tests.promises import Promise


@pytest.mark.parametrize("end", ["stop", "crash"])
@simulated
async def test_each_life_of_a_name_stores_its_writes(sim, end):
    for price in range(0, 6, 2):
        node = await sim.start("a", store="app.db")
        for again in (False, True):
            node = await sim.restart("a") if again else node
            await node.store.table("prices").set(f"tea {again}", price)
            assert await node.store.table("prices").get(f"tea {again}") == price
        await getattr(sim, end)("a")


class Parent(Supervisor):
    def __init__(self, names):
        self.names = names

    async def init(self):
        self.names += [self.name, (await self.start_child(None, GenServer)).name]


async def generated_names(sim, options):
    names, node = [], await sim.start("a", **options)
    for end in (sim.stop, sim.crash, sim.stop):
        await node.start(None, Parent, names)
        await end("a")
        node = await sim.restart("a")
    return names


@Promise("simulator-repeats-seed")
@pytest.mark.parametrize("options", [{}, {"disk": False}])
def test_a_generated_name_never_comes_back_but_a_seed_repeats_it(options):
    async def main(sim):
        runs.append(await generated_names(sim, options))

    runs = []
    simulate(main, seed=1)
    simulate(main, seed=1)
    assert len(set(runs[0])) == 6
    assert runs[0] == runs[1]


@simulated
async def test_so_does_a_node_on_a_platform(sim):
    for price in range(3):
        options = {"cookie": "simulated", "platform": sim.platform("a")}
        async with create_cluster("a", "a", 7022, store="app.db", **options) as node:
            await node.store.table("prices").set("tea", price)
            assert await node.store.table("prices").get("tea") == price


@simulated
async def test_a_new_life_does_not_get_the_lock_of_a_crashed_one(sim):
    tokens = []
    for _ in range(2):
        node = await sim.start("a", store="app.db")
        with suppress(LockLost):
            async with node.lock("x", ttl=30) as grant:
                tokens.append((grant.token, sim.now))
                await sim.crash("a")
    assert tokens[1][0] > tokens[0][0]
    assert tokens[1][1] - tokens[0][1] > 20
