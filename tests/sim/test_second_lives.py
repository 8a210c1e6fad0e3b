"""A simulated process shares no random numbers with an earlier one on its host."""

from contextlib import suppress

import pytest

from clusterkit import create_cluster
from clusterkit.errors import LockLost
from clusterkit.testing import simulated


@pytest.mark.long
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


@simulated
async def test_so_does_a_node_on_a_platform(sim):
    for price in range(3):
        options = {"cookie": "simulated", "platform": sim.platform("a")}
        async with create_cluster("a", "a", 7022, store="app.db", **options) as node:
            await node.store.table("prices").set("tea", price)
            assert await node.store.table("prices").get("tea") == price


@pytest.mark.long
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
