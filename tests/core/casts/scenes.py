"""What the directed tests of casts share."""

from __future__ import annotations

import trio

from clusterkit import GenServer, call, cast
from clusterkit.testing import simulated

once = simulated(seeds=[0])


def sink(done, seconds=0.0, *, size=8192, policy=None, concurrent=False):
    """Return an actor that takes some time for each cast, and then notes its number."""

    class Sink(GenServer):
        mailbox, mailbox_policy = size, policy

        @cast(concurrent=concurrent)
        async def put(self, n):
            await trio.sleep(seconds)
            done.append(n)

        @call
        async def ask(self):
            return len(done)

    return Sink


def relay(to, *, size=8192):
    """Return an actor that passes each cast on."""

    class Relay(GenServer):
        mailbox = size

        @cast
        async def put(self, n):
            await self.node.cast(to, "put", n)

    return Relay


async def two_nodes(sim, on_a=None, on_b=None, **options):
    a = await sim.start("a", actors=on_a or {}, **options)
    b = await sim.start("b", actors=on_b or {}, seeds=[a.address], **options)
    await sim.converged()
    return a, b


async def restart(sim, name, away=1.0):
    await sim.stop(name)
    await trio.sleep(away)
    return await sim.restart(name)


async def until(condition, within=120):
    with trio.fail_after(within):
        while not condition():
            await trio.sleep(0.05)


def restarts(node):
    return sum(actor.restarts for actor in node.statistics().actors)
