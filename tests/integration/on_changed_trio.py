"""A program for `test_changed_trio.py`: uses real nodes, and then the simulator."""

import json

import trio

from clusterkit import GenServer, call, cast, create_cluster, stream
from clusterkit.errors import CallTimeout, ClusterError, ConfigError
from clusterkit.testing.runner import Simulation, run
from clusterkit.trio_internals import FAILED


class Items(GenServer):
    def __init__(self):
        self.items = []

    @cast
    def add(self, item):
        self.items.append(item)

    @call
    async def take(self):
        items, self.items = self.items, []
        return items

    @call(concurrent=True)
    async def hang(self):
        await trio.sleep_forever()

    @stream
    def count(self, n):
        yield from range(n)


async def raises(kind, function, *args):
    try:
        await function(*args)
    except kind:
        return True
    return False


async def use(ref):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ref.cast, Items.add, 0)
    for n in range(1, 100):  # a burst, if the actor is on another node
        await ref.cast(Items.add, n)
    with trio.CancelScope() as scope, trio.CancelScope():
        scope.cancel()
        await ref.cast(Items.add, "cancelled")
    assert scope.cancelled_caught
    foreign = raises, ClusterError, ref.cast, Items.add, "foreign"
    assert await trio.to_thread.run_sync(trio.run, *foreign)
    assert await ref.call(Items.take) == list(range(100))
    with trio.move_on_after(0.01):
        await ref.call(Items.hang)
    assert await raises(CallTimeout, ref.within(0.01).call, Items.hang)
    async with ref.stream(Items.count, 3) as numbers:
        assert await numbers.collect() == [0, 1, 2]


async def nodes():
    options = {"port": 0, "cookie": "changed-trio", "actors": {"items": Items}}
    async with create_cluster("a", **options) as a, create_cluster("b", **options) as b:
        await a.ping(b.address)
        for at in "ab":
            await use(a.ref(Items, "items", at=at).within(60))


async def nap(_):
    await trio.sleep(5)


def simulate():
    try:
        return run(nap, Simulation(1)).seconds
    except ConfigError as error:
        return str(error)


if __name__ == "__main__":
    trio.run(nodes)
    print(json.dumps([trio.__file__, sorted(FAILED), simulate()]))
