"""A client of simulated nodes, and an actor for it to call."""

from __future__ import annotations

from contextlib import asynccontextmanager

import trio
import trio.lowlevel

from clusterkit import GenServer, Stream, call, cast, create_client, stream
from tests.sim.rings import at


class Counter(GenServer):
    def __init__(self):
        self.value = 0
        self.ran = []
        self.running = trio.Event()

    @call
    async def add(self, n):
        self.value += n
        return self.value

    @cast
    async def add_later(self, n):
        self.value += n

    @call
    async def note(self, number):
        self.ran.append(number)

    @call
    async def where(self):
        return self.node.name

    @call
    async def me(self):
        return self.ref

    @call
    async def ask(self, other):
        return await other.call(Counter.where)

    @call(concurrent=True)
    async def hang(self):
        self.running.set()
        await trio.sleep_forever()

    @call(concurrent=True)
    async def finish(self, seconds):
        self.running.set()
        await trio.sleep(seconds)
        return "done"

    @stream
    async def echo(self, both: Stream, times: int) -> str:
        async for message in both:
            for _ in range(times):
                await both.send(message)
        return self.node.name


@asynccontextmanager
async def client_of(sim, names, name="web", **options):
    async with create_client(
        name,
        nodes=[at(node) for node in names],
        platform=sim.platform(name),
        **{"cookie": "simulated", **options},
    ) as client:
        yield client
