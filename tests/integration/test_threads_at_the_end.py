"""A node does not promise its end while a thread of interrupted work goes on."""

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import anyio
import pytest
import trio

from clusterkit import GenServer, cast, task
from clusterkit.runtime.shutdown.busy_threads import _is_busy
from tests.integration.nodes import running
from tests.waiting import until


class Work:
    """Holds a thread until it is released."""

    def __init__(self):
        self.thread, self.released = None, threading.Event()

    def __call__(self):
        self.thread = threading.get_ident()
        self.released.wait()

    async def in_trio(self):
        await trio.to_thread.run_sync(self, abandon_on_cancel=True)

    async def in_executor(self):
        with ThreadPoolExecutor(1) as pool:
            await trio.to_thread.run_sync(pool.submit(self).result)

    async def in_anyio(self):
        await trio.to_thread.run_sync(
            partial(anyio.run, anyio.to_thread.run_sync, self)
        )


class Worker(GenServer):
    def __init__(self, work):
        self.work = work

    @cast
    async def in_handler(self):
        await self.work.in_trio()

    @cast
    async def in_task(self):
        await self.background.start()

    @task(grace=0)
    async def background(self, _):
        await self.work.in_trio()


@pytest.mark.parametrize("pool", ["in_trio", "in_executor", "in_anyio"])
async def test_a_thread_is_busy_while_it_has_work(pool):
    work = Work()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(getattr(work, pool))
        try:
            await until(lambda: work.thread)
            assert _is_busy(work.thread)
        finally:
            work.released.set()
    await until(lambda: not _is_busy(work.thread))


@pytest.mark.parametrize("where", ["in_handler", "in_task", "beside the node"])
async def test_only_a_thread_of_interrupted_work_leaves_the_end_open(where):
    work, is_beside = Work(), where == "beside the node"
    config = {"drain_timeout": 0.2 if where == "in_handler" else 600}
    async with trio.open_nursery() as nursery:
        try:
            async with running("a", config=config, actors={"w": Worker(work)}) as node:
                if is_beside:
                    nursery.start_soon(work.in_trio)
                else:
                    await node.cast("w", where)
                await until(lambda: work.thread)
        finally:
            work.released.set()
    assert node._runtime.restart_casts._account.milliseconds == (
        0 if is_beside else None
    )
