"""Two nodes that exchange messages, and the faults of their link."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio

from tests.sim.ledger import Ledger
from tests.sim.rings import at


@asynccontextmanager
async def pair(sim, **options):
    """Start nodes a and b, which know each other, with a ledger of their messages."""
    async with trio.open_nursery() as nursery:
        ledger = Ledger(sim, nursery)
        for name in "ab":
            await ledger.start(name, **options)
        await sim.nodes["a"].meet(at("b"))
        yield ledger
        nursery.cancel_scope.cancel()


async def converse(ledger, faults, *, count, seconds, calls=0.5):
    """Let both nodes send messages for so many seconds, with faults in between."""
    pause = 5 * seconds / count
    async with trio.open_nursery() as nursery:
        for name, peer in (("a", "b"), ("b", "a")) * 2:
            nursery.start_soon(
                lambda n=name, p=peer: ledger.talk(
                    n, p, count, calls=calls, pause=pause
                )
            )
        nursery.start_soon(faults)
    await ledger.settled()
    ledger.judge(lossless=True)


def cuts(sim, count, seconds):
    async def faults():
        for _ in range(count):
            await trio.sleep(sim.rng.expovariate(count / seconds))
            sim.cut("a", "b")

    return faults


def mixed_faults(sim, count, seconds):
    """Return a task that causes broken links, delays, losses and partitions."""

    async def faults():
        for _ in range(count):
            await trio.sleep(sim.rng.expovariate(count / seconds))
            match sim.rng.randrange(7):
                case 0 | 1 | 2:
                    sim.cut("a", "b")
                case 3:
                    sim.network.abort(*sim.rng.sample("ab", 2))
                case 4:
                    sim.delay("a", "b", sim.rng.random() * 0.05, spread=0.01)
                case 5:
                    sim.loss("a", "b", sim.rng.choice((0, 0.02, 0.1)))
                case 6:
                    sim.partition({"a"}, {"b"})
                    await trio.sleep(sim.rng.random())
                    sim.heal()
            if sim.rng.random() < 0.05:
                sim.cut("a", "b", half_open=True)

    return faults
