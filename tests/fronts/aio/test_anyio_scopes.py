"""A cancellation that has to wait for the node arrives as it was sent."""

import asyncio

import anyio
import pytest

from clusterkit import aio
from clusterkit.aio.callback_queue import CallbackQueue, RequestWaiter
from tests.fronts.aio.running import HERE, Store, in_thread_and_loop, on_asyncio


@in_thread_and_loop
@on_asyncio
async def test_a_scope_catches_its_cancellation_at_the_end_of_a_stream():
    async with aio.create_cluster("a", **HERE, actors={"s": Store}) as node:
        with anyio.CancelScope() as scope:
            async with node.ref(Store, "s").stream(Store.double):
                scope.cancel()
            await anyio.sleep_forever()
        assert scope.cancelled_caught
        assert await node.call("s", "read") == {}


@in_thread_and_loop
@on_asyncio
async def test_a_scope_catches_its_cancellation_at_the_end_of_a_node():
    with anyio.CancelScope() as scope:
        async with aio.create_cluster("a", **HERE):
            scope.cancel()
    assert scope.cancelled_caught


@pytest.mark.parametrize("order", [1, -1])
@on_asyncio
async def test_a_cancellation_of_the_task_outranks_that_of_a_scope(order):
    with anyio.CancelScope() as scope:
        scope.cancel()
        with pytest.raises(asyncio.CancelledError) as of_scope:
            await anyio.sleep_forever()
    waiter = RequestWaiter(CallbackQueue(asyncio.get_running_loop()))
    task = asyncio.create_task(waiter.wait_shielded())
    for message in (str(of_scope.value), "shutdown")[::order]:
        await asyncio.sleep(0)
        task.cancel(message)
    await asyncio.sleep(0)
    waiter.notify_here()
    assert str(await task) == "shutdown"
