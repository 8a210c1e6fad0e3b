"""A test of `auction.py`: bids, timers and news survive a rolling restart.

Each seed is another run. `SIMULATED_SEEDS=0-99` before the command tries a hundred.
"""

import asyncio

import pytest
from auction import ENTITIES, Bid, Bidder, Lot, Screen, Topic

from clusterkit import Rejected
from clusterkit.testing.aio import AioSimulation, simulated

LOTS = ["clock", "lamp", "rug", "violin"]


@simulated(seeds=range(3))
async def test_an_auction_survives_a_deploy(sim: AioSimulation) -> None:
    web = await sim.start("web")
    screens = [await web.start(name, Screen) for name in ("hall", "street")]
    for name in ("foo", "bar"):
        await sim.start(name, entities=ENTITIES, seeds=[web.address])
    await sim.converged()

    async def sell(key: str) -> None:
        lot = web.entity(Lot, key)
        for name in ("ann", "bob"):
            await web.entity(Topic, key).call(Topic.follow, name)
        await lot.call(Lot.close_in, 20)
        for euros in range(1, 6):
            await lot.call(Lot.bid, Bid("ann", euros))
            await asyncio.sleep(sim.rng.uniform(0, 1))
            with pytest.raises(Rejected, match=f"the best bid is {euros}"):
                await lot.call(Lot.bid, Bid("bob", euros))

    async def deploy() -> None:
        for name in ("foo", "bar"):
            await asyncio.sleep(1)
            await sim.stop(name)
            await sim.restart(name)

    await asyncio.gather(deploy(), *map(sell, LOTS))
    await deploy()  # from here on the lots get no message, so only their timers run
    await asyncio.sleep(20)  # virtual time

    for screen in screens:
        assert await screen.call(Screen.prices) == dict.fromkeys(LOTS, 5)
    for name in ("ann", "bob"):
        news = await web.entity(Bidder, name).call(Bidder.news)
        assert sorted(news) == [f"the {key} goes to ann for 5" for key in LOTS]
    with pytest.raises(Rejected, match="closed"):
        await web.entity(Lot, "rug").call(Lot.bid, Bid("bob", 100))


if __name__ == "__main__":
    test_an_auction_survives_a_deploy()
    print("all seeds pass")
