"""The command `locks` counts all who wait, although the store has one of each node."""

import trio

from clusterkit.cli.output.listings import _waiters
from clusterkit.composition.commands.locks import LocksCommand
from clusterkit.testing import simulated


@simulated(seeds=[0])
async def test_it_adds_up_the_members(sim):
    async def hold(node):
        async with node.lock("report", timeout=600):
            await trio.sleep_forever()

    async def listed():
        data = await LocksCommand(a, a._runtime, None, {}).run()
        [lock] = data["locks"]
        return lock["waiting"], _waiters(lock), data["unanswered"]

    a = await sim.start("a", store="db")
    b = await sim.start("b", store="db", seeds=[a.address])
    async with trio.open_nursery() as nursery:
        for node in [a] * 4 + [b] * 5:
            nursery.start_soon(hold, node)
            await trio.sleep(1)
        assert await listed() == (8, "a, b and 6 more", [])
        sim.partition(["a"], ["b"])
        assert await listed() == (4, "a, b and 2 more", ["b"])
        nursery.cancel_scope.cancel()
