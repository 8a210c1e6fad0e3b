"""Measure many hosts of durable entities in virtual time: a join, restarts and a partition.

    python -m tests.bench.hosts [--sizes 10,20,40] [--join HOW] [--only-join] [--seed N]

The hosts have the default `Config`, and one store. After each phase every counter
must have exactly the value that its calls have given it. 100 hosts take many minutes.
"""

from __future__ import annotations

import argparse
import gc
import logging
from contextlib import asynccontextmanager
from functools import partial
from math import inf

import trio

from clusterkit import Config, DurableEntity, call
from clusterkit.testing import simulate
from tests.sim.partial_mesh import DeathJudge
from tests.waiting import eventually

KEYS_PER_HOST = 3
RESTARTS = 3
PARTITION = 30.0

JOINS = "insert", "together", "singly"
"""One `minsert` of all hosts; or each host starts with a seed, all at once or in a row."""


class Tally(DurableEntity[int], kind="tally"):
    @call
    def add(self) -> int:
        self.state = (self.state or 0) + 1
        return self.state


class Cluster:
    """Hosts in a simulation, and the figures of each phase that they have gone through."""

    def __init__(self, sim, size, config):
        self.sim, self.config = sim, config
        self.names = [f"h{number}" for number in range(size)]
        self.figures, self.rounds = {}, 0
        sim.network.everywhere(delay=0.001)

    def agrees(self):
        """Return whether all hosts know each other, and gossip has nothing left to spread."""
        nodes = self.sim.nodes.values()
        sizes = {len(node._runtime.router.placement.hosts) for node in nodes}
        hashes = {node._features._anti_entropy._combined_hash() for node in nodes}
        return sizes == {len(self.names)} and len(hashes) == 1

    @asynccontextmanager
    async def phase(self, name):
        """Count the bytes from here, and the seconds from the block's end, until all agree."""
        before = self.sim.network.statistics().bytes
        yield
        began = self.sim.now
        await eventually(self.agrees)
        sent = self.sim.network.statistics().bytes - before
        self.figures[name] = {"MB": sent / 1e6, "seconds": self.sim.now - began}

    async def count(self):
        """Add one to every counter, through all hosts in turn."""
        self.rounds += 1

        async def add(key, name):
            tally = self.sim.nodes[name].entity(Tally, key)
            assert await tally.call(Tally.add) == self.rounds

        async with trio.open_nursery() as nursery:
            for key, name in enumerate(self.names * KEYS_PER_HOST):
                nursery.start_soon(add, key, name)

    async def join(self, how="insert"):
        start = partial(
            self.sim.start,
            entities=[Tally],
            store="db",
            config=self.config,
            rfactor=8,
            disk=True,
        )
        async with self.phase("join"):
            first = await start(self.names[0])
            with_seed = partial(start, seeds=[first.address])
            if how == "insert":
                others = [await start(name) for name in self.names[1:]]
                await first.gossip.minsert([node.address for node in others])
            elif how == "together":
                async with trio.open_nursery() as nursery:
                    for name in self.names[1:]:
                        nursery.start_soon(with_seed, name)
            else:
                for name in self.names[1:]:
                    await with_seed(name)

    async def restart_some(self):
        for name in self.sim.rng.sample(self.names, RESTARTS):
            async with self.phase(f"restart of {name}"):
                await self.sim.stop(name)
                await self.sim.restart(name)

    async def restart_all(self):
        for name in self.names:
            await self.sim.crash(name)
        async with self.phase("restart of all"), trio.open_nursery() as nursery:
            for name in self.names:
                nursery.start_soon(self.sim.restart, name)

    async def split(self):
        """Cut the ring in halves, and count the deaths that a half reports of its own."""
        await trio.sleep(1.5 * self.config.idle_close)  # the links of the join close
        halves = self.names[::2], self.names[1::2]
        judges = [DeathJudge(self.sim, half) for half in halves]
        async with trio.open_nursery() as nursery:
            for judge in judges:
                await judge.watch(nursery)
            self.sim.partition(*halves)
            await trio.sleep(PARTITION)
            async with self.phase("heal"):
                self.sim.heal()
            nursery.cancel_scope.cancel()
        self.figures["heal"]["false deaths"] = sum(len(j.deaths) for j in judges)

    async def end(self):
        """Crash the hosts, since an orderly end would move the keys from each to the next."""
        for name in self.names:
            await self.sim.crash(name)


async def measure(sim, size, options):
    cluster = Cluster(sim, size, Config())
    phases = [partial(cluster.join, options.join)]
    if not options.only_join:
        phases += [cluster.split, cluster.restart_some, cluster.restart_all]
    for phase in phases:
        await phase()
        if not options.only_join:
            await cluster.count()
        for name, figures in cluster.figures.items():
            shown = ", ".join(f"{value:.3g} {unit}" for unit, value in figures.items())
            print(f"{size} hosts, {name}: {shown}", flush=True)
        cluster.figures.clear()
    await cluster.end()


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--sizes", default="10,20,40")
    parser.add_argument("--join", choices=JOINS, default="insert")
    parser.add_argument("--only-join", action="store_true")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    gc.set_threshold(100_000)  # all hosts share one collector
    for size in map(int, options.sizes.split(",")):
        play = partial(measure, size=size, options=options)
        simulate(play, seed=options.seed, limit=inf)


if __name__ == "__main__":
    main()
