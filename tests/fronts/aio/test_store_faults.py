"""On asyncio and uvloop, each durable call takes effect once while PostgreSQL has faults."""

import asyncio
import signal
from contextlib import asynccontextmanager, suppress
from itertools import count
from random import Random

import pytest

from tests.fronts.aio.boxes import Box, expect_no_open_call, host
from tests.fronts.aio.running import until
from tests.store.faults import url_of
from tests.store.postgres import replicated


@pytest.fixture(params=["asyncio", "uvloop"])
def run(request):
    loop = pytest.importorskip(request.param)
    return lambda program: loop.run(asyncio.wait_for(program, 60))


@asynccontextmanager
async def calling(url):
    """Call without a pause; yield a function that waits until all callers have gone on."""
    counts, is_over = [0] * 8, False

    async def add(key):
        rng = Random(key)
        for n in count(1):
            box = node.entity(Box, key)
            if key % 2:  # this caller gives up, and repeats its request
                box = box.idempotent(n)
                with suppress(TimeoutError):
                    await asyncio.wait_for(box.call(Box.add, 1), rng.random() / 200)
            counts[key] = await box.call(Box.add, 1)
            assert counts[key] == n
            if is_over:
                return

    async def progress():
        goals = [n + 3 for n in counts]
        await until(lambda: all(map(int.__ge__, counts, goals)))

    async with host(url) as node:
        async with asyncio.TaskGroup() as group:
            for key in range(len(counts)):
                group.create_task(add(key))
            await progress()
            yield progress
            await progress()
            is_over = True
        expect_no_open_call(node)
    async with host(url) as node:
        for key, n in enumerate(counts):
            assert await node.entity(Box, key).call(Box.add, 0) == n


def test_killed_backends_and_a_frozen_server(run, postgres, postgres_url):
    async def program():
        async with calling(postgres_url) as progress:
            for how in (signal.SIGTERM, signal.SIGKILL):
                await asyncio.to_thread(postgres.kill_backends, how)
                await progress()
            with postgres.frozen():
                await asyncio.sleep(0.6)  # the length of the fault

    run(program())


def test_a_failover(run, postgres):
    async def program(primary, standby):
        async with calling(url_of(primary.folder, standby.folder)):
            await asyncio.to_thread(primary.stop, signal.SIGQUIT)
            await asyncio.to_thread(standby.promote)

    with replicated(postgres.programs) as servers:
        run(program(*servers))


def test_a_killed_pooler(run, pgbouncer):
    async def program():
        async with calling(pgbouncer.fresh_url()):
            await asyncio.to_thread(pgbouncer.stop)
            await asyncio.to_thread(pgbouncer.start)

    run(program())
