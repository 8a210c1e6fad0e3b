"""Virtual seconds from the loss of hosts until all their tasks have resumed.

    python -m tests.bench.takeovers

Hosts with the default `Config` run 32 durable tasks that never end, and have no callers.
The network delay is 1 ms. A figure is the median and the range of five seeds.
"""

from random import Random

import trio

from clusterkit import Config
from clusterkit.testing import simulate
from tests.bench.table import with_range
from tests.durable.roster.apps import STORE, Exports, start_ring
from tests.waiting import until


class Cluster:
    """Each loss returns the time from which its takeover is counted."""

    def __init__(self, sim, roster):
        self.sim, self.app = sim, Exports(attempts=5)
        self.options = self.app.options | {"config": Config(roster=roster)}

    async def start(self, names):
        first, *_ = await start_ring(self.sim, names, **self.options)
        await self.app.begin(first, 32)
        # So that the loss falls anywhere between two heartbeats.
        await trio.sleep(5 + Random(self.sim.seed).random())

    def hosts_of_tasks(self):
        """Return the hosts on which the tasks have last started."""
        return {*dict(self.app.starts).values()}

    async def lose(self, names, *, silent=True, apart=0, is_slow=False):
        began = self.sim.now
        if is_slow:
            self.sim.store(STORE).latency(1, spread=3.5)
        for name in names:
            await self.sim.crash(name, silent=silent)
            await trio.sleep(apart)
        return began

    async def lose_winner(self):
        """Without the roster, both sides take over, and the first to do so dies."""
        starts, before = self.app.starts, len(self.app.starts)
        self.sim.partition(["a"])
        await until(lambda: len(starts) > before, 60)
        return await self.lose([starts[before][1]])

    async def replace_lone_host(self):
        began = await self.lose("a")
        await self.sim.start("b", **self.options)
        return began


LOSSES = {
    "one of three is killed": ("abc", lambda c: c.lose("c", silent=False)),
    "one of three loses power": ("abc", lambda c: c.lose("c")),
    "two of three": ("abc", lambda c: c.lose("bc")),
    "the same, slow store": ("abc", lambda c: c.lose("bc", is_slow=True)),
    "four of five": ("abcde", lambda c: c.lose("bcde", apart=1)),
    "the winner of a split": ("ab", Cluster.lose_winner),
    "a lone host": ("a", Cluster.replace_lone_host),
}


async def takeover(title, roster, sim):
    cluster, (names, loss) = Cluster(sim, roster), LOSSES[title]
    await cluster.start(names)
    began = await loss(cluster)
    await until(lambda: cluster.hosts_of_tasks() <= sim.nodes.keys(), 300)
    return sim.now - began


def cell(title, roster):
    times = []

    async def main(sim):
        times.append(await takeover(title, roster, sim))

    for seed in range(5):
        simulate(main, seed=seed)
    return with_range(times, "{:.1f}".format)


if __name__ == "__main__":
    print("| | with the roster | without |\n|---|--:|--:|")
    for title in LOSSES:
        print(f"| {title} | {cell(title, True)} | {cell(title, False)} |", flush=True)
