"""A job keeps its lock until its thread has ended, however its run ends."""

import asyncio  # noqa: TID251 - jobs on asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
import trio

from clusterkit import Config, aio
from clusterkit.errors import LockTimeout
from clusterkit.locks.lock import Lock
from clusterkit.locks.terms import job_lock_options
from clusterkit.node.lock_and_job_methods import locks_of
from clusterkit.testing import simulated
from tests.fronts.aio.running import HERE, Gate, on_asyncio, until
from tests.promises import Promise

TTL = 3


async def is_free(node):
    """Return whether a node gets the lock of the job."""
    with suppress(LockTimeout):
        async with Lock(locks_of(node), job_lock_options("job", TTL, 0)):
            return True
    return False


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize("end", ["stop", "cancel", "time_limit"])
@simulated(seeds=[0])
async def test_the_lock_is_renewed_while_a_cancelled_run_goes_on(sim, end):
    async def work(run):
        with trio.CancelScope(shield=True):  # as `to_thread` is
            await ends.wait()

    ends = trio.Event()
    a, b = await sim.start("a", store="app.db"), await sim.start("b", store="app.db")
    limit = 2 if end == "time_limit" else None
    job = a.once("job", work, ttl=TTL, time_limit=limit, attempts=1)
    await trio.sleep(1)
    async with trio.open_nursery() as nursery:
        if end == "stop":
            nursery.start_soon(sim.stop, "a")
        elif end == "cancel":
            job.cancel()
        await trio.sleep(20 * TTL)
        was_free = await is_free(b)
        ends.set()
    await trio.sleep(0.5)
    assert not was_free
    assert await is_free(b)


async def to_thread(work):
    await asyncio.to_thread(work)


async def in_executor(work):
    pool = ThreadPoolExecutor(1)
    try:
        await asyncio.get_running_loop().run_in_executor(pool, work)
    finally:
        pool.shutdown(wait=False)


async def in_branch(work):
    await asyncio.gather(asyncio.to_thread(work))


@Promise("job-runs-on-one-node")
@pytest.mark.parametrize("way", [to_thread, in_executor, in_branch])
@pytest.mark.parametrize("end", ["cancel", "time_limit", "own timeout", "shutdown"])
@pytest.mark.parametrize("run_in", ["loop", "thread"])
@on_asyncio
async def test_a_run_on_asyncio_lasts_as_long_as_its_thread(tmp_path, run_in, end, way):
    async def task(run):
        try:
            async with asyncio.timeout(None) as limits["own"]:
                await way(gate.hold)
        finally:
            left.set()

    async def first_node():
        async with aio.create_cluster("a", **options, run_in=run_in) as a:
            limit = 0.2 if end == "time_limit" else None
            job = await a.once("job", task, time_limit=limit)
            await until(lambda: gate.reached.is_set() or left.is_set())
            if end == "cancel":
                await job.cancel()
            elif end == "own timeout":
                limits["own"].reschedule(0)
            if end != "shutdown":
                await checked.wait()

    async def holders():
        return await b._bridge.run(locks_of(b._bridge.node).status, lock)

    limits, left, checked = {}, threading.Event(), asyncio.Event()
    lock = job_lock_options("job", TTL, 0)
    config = Config(drain_timeout=0.2)
    options = {**HERE, "store": str(tmp_path / "app.db"), "config": config}
    async with aio.create_cluster("b", **options) as b, asyncio.TaskGroup() as group:
        with Gate() as gate:
            group.create_task(first_node())
            await until(left.is_set)
            for _ in range(50):  # a release would need one request
                assert (await holders()).holders or not gate.reached.is_set()
        while (await holders()).holders:
            pass
        checked.set()
    assert "run_in_executor" not in vars(asyncio.get_running_loop())
