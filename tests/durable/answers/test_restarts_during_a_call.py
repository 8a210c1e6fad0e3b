"""A durable call counts each host that ends under it, even one that shuts down in good order."""

from __future__ import annotations

import pytest
import trio

from clusterkit import call
from clusterkit.errors import NodeDown
from clusterkit.testing import simulated
from tests.durable.tills import Till, cluster
from tests.promises import Promise
from tests.waiting import until


@Promise("restart-counts-as-crash")
@pytest.mark.parametrize("restarts", [3, 4])
@simulated(seeds=[0])
async def test_a_call_ends_at_the_fourth_restart_of_its_host(sim, restarts):
    runs = []

    class Slow(Till, kind="till"):
        @call
        async def add_slowly(self) -> int:
            runs.append(self.message_id)
            await trio.sleep(30)
            return self.add(1)

    async def restart():
        for n in range(1, restarts + 1):
            await until(lambda n=n: len(runs) == n)
            await sim.stop("a")
            await sim.restart("a")

    web, _ = await cluster(sim, "a", Slow)
    ref = web.entity(Slow, "k").within(300)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(restart)
        if restarts == 3:
            assert await ref.call(Slow.add_slowly) == 1
        else:
            with pytest.raises(NodeDown, match="4 tries have lost") as raised:
                await ref.call(Slow.add_slowly)
            assert raised.value.outcome == "unknown"
