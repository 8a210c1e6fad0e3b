"""What many idle entities and timers cost a node.

    many.py server           a member that counts how often it declares the host dead
    many.py entities PORT    a host of 1,000,000 entities; prints the result
    many.py timers           an actor with 100,000 timers; prints the result

Sizes are resident bytes. Each has a process of its own, because freed memory would be
reused unseen.
"""

from __future__ import annotations

import gc
import os
import sys
from time import thread_time

import measure
import trio
import trio.testing
from measure import COOKIE

from clusterkit import Config, Entity, GenServer, call, create_cluster
from clusterkit.events import MemberDown

ENTITIES, TIMERS = measure.scaled(1_000_000), measure.scaled(100_000)
PATIENCE = 600
"""Seconds that a call may take, and that timers last."""


class Witness(GenServer):
    deaths = 0

    @call
    def count(self):
        return self.deaths


class Cell(Entity):
    value = 0

    @call
    async def add(self, n):
        self.value += n


class Alarms(GenServer):
    @call
    async def set(self, count):
        for i in range(count):
            self.send_after(PATIENCE + i / count, None)

    def handle_info(self, message): ...


class Pauses:
    """A callback of the collector, which notes the CPU time of its longest run."""

    longest = began = 0.0

    def __call__(self, phase, _):
        if phase == "start":
            self.began = thread_time()
        else:
            self.longest = max(self.longest, thread_time() - self.began)


async def server():
    async def count(events):
        async for _ in events:
            Witness.deaths += 1

    async with (
        create_cluster("b", port=0, cookie=COOKIE, actors={"witness": Witness}) as node,
        node.events(MemberDown) as events,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(count, events)
        print("READY", node.port, flush=True)
        await measure.until_closed()
        nursery.cancel_scope.cancel()


async def entities(port):
    witness, numbers, pauses = f"b@127.0.0.1:{port}", iter(range(ENTITIES)), Pauses()
    options = {"config": Config(max_entities=ENTITIES), "entities": {"cell": Cell}}

    async def activate():
        for i in numbers:
            cell = node.ref(Cell, "cell", key=f"user:{i}")
            await cell.within(PATIENCE).call(Cell.add, 1)

    async with create_cluster("a", port=0, cookie=COOKIE, **options) as node:
        await node.meet(witness)
        gc.collect()
        before = measure.resident()
        gc.callbacks.append(pauses)
        async with trio.open_nursery() as nursery:
            for _ in range(measure.CALLERS):
                nursery.start_soon(activate)
        gc.collect()  # a full run with all of them, which comes sooner or later
        size = (measure.resident() - before) / ENTITIES
        ref = node.ref(Witness, "witness", at=witness).within(PATIENCE)
        deaths = await ref.call(Witness.count)
        finish(many_entity_b=size, many_pause_s=pauses.longest, many_deaths=deaths)


async def timers():
    async with create_cluster("a", port=0, cookie=COOKIE) as node:
        alarms = (await node.start(None, Alarms)).within(PATIENCE)
        gc.collect()
        before = measure.resident()
        await alarms.call(Alarms.set, TIMERS)
        await trio.testing.wait_all_tasks_blocked()
        finish(many_timer_b=(measure.resident() - before) / TIMERS)


def finish(**result):
    """Print the result, and exit without the time that a shutdown takes."""
    measure.emit(result)
    os._exit(0)


if __name__ == "__main__":
    role, *arguments = sys.argv[1:]
    if role == "entities":
        trio.run(entities, arguments[0])
    else:
        trio.run({"server": server, "timers": timers}[role])
