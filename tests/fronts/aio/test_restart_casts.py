"""On each front, casts wait for an actor that the program starts after a restart."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial

import pytest

from clusterkit import GenServer, aio, blocking, cast
from clusterkit.errors import NodeDown


@asynccontextmanager
async def running(front, **options):
    """Run node b; yield it, and an async function that starts an actor on it."""
    if front != "blocking":
        run_in = "thread" if front == "thread" else "loop"
        async with aio.create_cluster("b", run_in=run_in, **options) as node:
            yield node, node.start
        return
    stack = ExitStack()
    block = blocking.create_cluster("b", **options)
    node = await asyncio.to_thread(stack.enter_context, block)
    try:
        yield node, partial(asyncio.to_thread, node.start)
    finally:
        await asyncio.to_thread(stack.close)


async def reach_b(node):
    while True:
        with suppress(NodeDown):
            return await node.ping("b")
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("front", ["loop", "thread", "uvloop", "blocking"])
def test_a_restart_under_load_loses_no_cast(front, tmp_path):
    sent, seen = [], []
    options = {"cookie": "monster", "state": tmp_path / "b.state"}

    class Sink(GenServer):
        @cast
        def put(self, n):
            seen.append(n)

    async def send(a, until):
        while not until():
            for _ in range(20):
                await a.cast("sink@b", "put", len(sent))
                sent.append(len(sent))
            await asyncio.sleep(0.001)

    async def main():
        async with (
            asyncio.timeout(60),
            aio.create_cluster("a", port=0, cookie="monster") as a,
        ):
            is_back = asyncio.Event()
            async with running(front, port=0, **options) as (b, start):
                await start("sink", Sink)
                await a.meet(b.address)
                port = b.port
                await send(a, lambda: seen)
                load = asyncio.create_task(send(a, is_back.is_set))
            async with running(front, port=port, **options) as (b, start):
                await reach_b(a)  # the ping follows the casts that have waited
                await start("sink", Sink)
                is_back.set()
                await load
                while seen[-1] != sent[-1]:
                    await asyncio.sleep(0.01)

    (pytest.importorskip("uvloop") if front == "uvloop" else asyncio).run(main())
    assert seen == sent
