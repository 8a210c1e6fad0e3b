"""A full actor refuses casts only if one of its handlers takes longer than `busy_wait`."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest
import trio

from clusterkit import Config, Entity, GenServer, aio, cast, create_client
from clusterkit.errors import MailboxFull
from tests.promises import Promise

from .programs import Actor, Program, Source
from .scenes import once, two_nodes, until
from .world import breaches_of

PROGRESS = Promise("backpressure")

CASTS = 12

FORMS = {
    "remote": {},
    "local": {"via": "host"},
    "client": {"via": "client"},
    "distant": {"delay": 0.1},
    "concurrent": {"concurrent": 2},
    "entity": {"base": Entity},
    "asyncio": {"base": aio.GenServer},
    "entity_on_asyncio": {"base": aio.Entity, "via": "client"},
}

EDGES = pytest.mark.parametrize(
    ("form", "busy_wait"),
    [
        *((form, 5.0) for form in FORMS),
        *((form, wait) for form in ("remote", "local") for wait in (0.3, 2.1, 7.1)),
    ],
)


async def refusals(
    sim, busy_wait, seconds, *, base=GenServer, via="web", concurrent=False, delay=0.0
):
    """Overload a worker that needs `seconds` a cast; return the wait of each refused cast."""
    done, accepted, waits = [], [], []
    sleep = trio.sleep if base in (GenServer, Entity) else asyncio.sleep

    class Worker(base):
        mailbox = 2

        @cast(concurrent=concurrent)
        async def put(self, n):
            await sleep(seconds)
            done.append(n)

    is_entity, config = base in (Entity, aio.Entity), Config(busy_wait=busy_wait)
    hosted = {"entities" if is_entity else "actors": {"worker": Worker}}
    host = await sim.start("host", config=config, **hosted)
    async with AsyncExitStack() as stack:
        sender = host
        if via == "web":
            sender = await sim.start(via, config=config, seeds=[host.address])
        elif via == "client":
            given = {"cookie": "simulated", "platform": sim.platform(via)}
            client = create_client(via, nodes=[host.address], config=config, **given)
            sender = await stack.enter_async_context(client)
        await trio.sleep(2)  # until the sender knows the host of the entity
        if delay:
            sim.delay("host", via, delay)
        for n in range(CASTS):
            began = sim.now
            try:
                await sender.cast("worker/1" if is_entity else "worker@host", "put", n)
                accepted.append(n)
            except MailboxFull:
                waits.append(sim.now - began)
            if n == CASTS // 2:  # a remote sender has overfilled it, and now hears so
                await trio.sleep(0.01 + 2 * delay)
        await until(lambda: sorted(done) == accepted)
    return waits


@PROGRESS
@EDGES
@once
async def test_a_handler_just_below_busy_wait_refuses_no_cast(sim, form, busy_wait):
    assert await refusals(sim, busy_wait, busy_wait - 0.01, **FORMS[form]) == []


@EDGES
@once
async def test_a_handler_just_above_busy_wait_is_a_standstill(sim, form, busy_wait):
    waits = await refusals(sim, busy_wait, busy_wait + 0.05, **FORMS[form])
    assert waits[0] == pytest.approx(busy_wait, abs=0.05)


@PROGRESS
@once
async def test_the_casts_of_a_long_handler_keep_remote_senders_waiting(sim):
    done = []

    class Importer(GenServer):
        mailbox = 1

        @cast
        async def load(self, parts):
            for _ in range(parts):
                await trio.sleep(4.99)
                await self.node.cast("log", "write")
            done.append(parts)

    class Log(GenServer):
        @cast
        def write(self):
            done.append("part")

    a, _ = await two_nodes(sim, on_b={"log": Log, "importer": Importer})
    for parts in 4, 0, 0, 0, 0:
        await a.cast("importer@b", "load", parts)
        await trio.sleep(0.01)
    await until(lambda: done.count(0) == 4)
    assert done.count("part") == 4


@pytest.mark.parametrize("seconds", [4.9, 5.1])
def test_the_judge_and_the_nodes_agree_on_what_a_standstill_is(seconds):
    worker = Actor("w", "b", mailbox=4, seconds=seconds)
    source = Source("a", "w", 20, gap=0.05)
    assert not breaches_of(Program(0, ("a", "b"), (worker,), (source,)))
