"""Visitors: nodes that live for milliseconds, as workers that serve one request do.

Two laws hold for a visitor that has ended in good order: no node lists it, and no node
dials it.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from clusterkit.errors import ClusterError
from clusterkit.testing.sim import PORT
from tests.sim.rings import Collector

LIVES = (0.002, 0.006, 0.02, 0.5)
"""Longest lives in seconds. A first meeting takes about two milliseconds."""


class Visitors:
    """Starts and stops visitors, and checks what they leave behind."""

    def __init__(self, sim):
        self.names = []
        self._sim = sim
        self._rng = sim.generator("visitors")

    async def visit(self, hosts):
        """Let some visitors come to running nodes, and wait until they have ended."""
        group = [f"v{len(self.names) + n}" for n in range(self._rng.randint(1, 4))]
        self.names += group
        async with trio.open_nursery() as nursery:
            for name in group:
                nursery.start_soon(self._live, name, hosts, group)

    async def _live(self, name, hosts, group):
        rng = self._rng
        seeds = [host.address for host in rng.sample(hosts, rng.randint(0, len(hosts)))]
        if rng.random() < 0.3:
            seeds.append(f"{group[0]}@{group[0]}:{PORT}")
        node = await self._sim.start(name, seeds=seeds, actors={"items": Collector})
        work = rng.choice((_calls, _is_met, _gets_casts))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_try, work, node, rng.choice(hosts))
            await trio.sleep(rng.uniform(0, rng.choice(LIVES)))
            await self._sim.stop(name)
            nursery.cancel_scope.cancel()

    def traces(self, node):
        """Yield the kind and the text of each law that a node breaks."""
        links = node.kernel.peers
        for name in self.names:
            if name in node.ring:
                yield "visitor", f"{node.name} lists {name}, which has ended"
            elif name in links and links[name].needs_connection:
                yield "dialled", f"{node.name} dials {name}, which has ended"


async def _try(work, visitor, host):
    with suppress(ClusterError):  # one of the two has ended, or they are cut off
        await work(visitor, host)


async def _calls(visitor, host):
    await visitor.call(f"_node@{host.address}", "ping")


async def _is_met(visitor, host):
    await host.meet(visitor.address)


async def _gets_casts(visitor, host):
    while True:
        if visitor.name in host.ring:
            await host.cast(f"items@{visitor.name}", "add", 1)
        await trio.sleep(0.002)
