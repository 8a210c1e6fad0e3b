"""The longest garbage collection of `cluster-cli run`, while many actors start on it.

    .venv/bin/python tests/bench/garbage.py [--entities 100000] [--sagas 10000]

Each row has a new node. A client calls as many new entities as the row says, 64 at a time.
In the row of sagas the entities are durable, on SQLite, and each starts a saga that sleeps.
A collection is measured in CPU time. Objects are those that the collector tracks.
"""

import argparse
import gc
import tempfile

import trio
from many import PATIENCE, Pauses
from measure import CALLERS
from workers import COOKIE, running

from clusterkit import DurableEntity, Entity, TaskRun, call, create_client, saga

PAUSES = Pauses()


class Probe(Entity, kind="probe"):
    @call
    def watch(self):
        gc.callbacks.append(PAUSES)
        return count_objects()

    @call
    def report(self):
        return PAUSES.longest, count_objects()


class Cell(Entity, kind="cell"):
    idle = 3600

    @call
    async def begin(self):
        self.value = 1


class Order(DurableEntity[int], kind="order"):
    idle = 3600

    @call
    async def begin(self):
        await self.work.start()

    @saga(grace=0)
    async def work(self, run: TaskRun):
        await run.sleep("rest", 1800)


def count_objects():
    return gc.get_freeze_count() + len(gc.get_objects())


async def measure(nodes, kind, count):
    """Return the longest collection in seconds, and the objects of one entity."""
    keys = iter(range(count))

    async def caller():
        for key in keys:
            await client.entity(kind, str(key)).within(PATIENCE).call(kind.begin)

    async with create_client("client", nodes=nodes, cookie=COOKIE) as client:
        probe = client.entity(Probe, "probe").within(PATIENCE)
        before = await probe.call(Probe.watch)
        async with trio.open_nursery() as nursery:
            for _ in range(CALLERS):
                nursery.start_soon(caller)
        longest, after = await probe.call(Probe.report)
    return longest, (after - before) / count


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--entities", type=int, default=100_000)
    parser.add_argument("--sagas", type=int, default=10_000)
    options = parser.parse_args()
    print("| | longest collection, ms | objects of each |")
    print("|---|--:|--:|")
    rows = ("entities", Cell, options.entities), ("sagas", Order, options.sagas)
    for label, kind, count in rows:
        kinds = "--entity", "garbage:Probe", "--entity", f"garbage:{kind.__name__}"
        with (
            tempfile.TemporaryDirectory() as folder,
            running(*kinds, "--store", f"{folder}/store.db") as nodes,
        ):
            longest, objects = trio.run(measure, nodes, kind, count)
        print(f"| {count:,} {label} | {longest * 1000:.0f} | {objects:.0f} |")


if __name__ == "__main__":
    main()
