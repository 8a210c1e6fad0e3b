"""How a node in a thread ends: with its block, by itself, and at a signal."""

import asyncio
import os
import signal

import pytest

from clusterkit import Config, aio
from clusterkit.errors import NameTaken, NodeDown

from .running import HERE, Gate, Store, in_thread, in_thread_and_loop, on_asyncio

pytestmark = in_thread_and_loop


def die(node, error):
    """Let a node end with an error, as when another process has taken its name."""

    async def fail():
        raise error

    return node._bridge.run_sync(node._target.kernel.spawn, fail)


@on_asyncio
async def test_a_node_that_dies_cancels_its_block_which_raises_the_cause():
    cause = NameTaken("another process has this name")
    node = None

    async def run():
        nonlocal node
        async with aio.create_cluster("a", **HERE) as node:
            await die(node, cause)
            await asyncio.sleep(60)

    with pytest.raises(NameTaken) as caught:
        await run()
    assert caught.value is cause
    assert asyncio.current_task().cancelling() == 0
    with pytest.raises(NodeDown) as later:
        await node.members.alive()
    assert later.value.__cause__ is cause


@on_asyncio
async def test_a_cancelled_block_ends_its_node_first():
    async def run(running):
        async with aio.create_cluster("a", **HERE) as node:
            running.set_result(node)
            await asyncio.sleep(60)

    running = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(run(running))
    node = await running
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert node.phase == "ended"


@on_asyncio
async def test_a_start_that_is_cancelled_ends_the_thread():
    for n in range(20):
        block = aio.create_cluster("a", **HERE)
        entering = asyncio.create_task(block.__aenter__())
        for _ in range(n):
            await asyncio.sleep(0)
        entering.cancel()
        try:
            await entering
        except asyncio.CancelledError:
            continue  # the end of the test would wait for a thread that still runs
        await block.__aexit__(None, None, None)


@on_asyncio
async def test_an_error_in_the_block_passes_through():
    with pytest.raises(ZeroDivisionError):
        async with aio.create_cluster("a", **HERE):
            1 / 0  # noqa: B018


@on_asyncio
async def test_a_slow_end_blames_no_handler(caplog):
    async with aio.create_cluster("a", **HERE) as a:
        a._bridge.thread.log_not_ended()
    assert "raise drain_timeout" in caplog.text
    assert "handler holds" not in caplog.text
    assert "introspection.py" not in caplog.text


@in_thread
@on_asyncio
async def test_a_handler_that_holds_the_thread_delays_the_end_only_for_a_while(caplog):
    with Gate() as gate:
        config = Config(drain_timeout=0.01)
        actors = {"s": Store(gate)}
        async with aio.create_cluster("a", **HERE, actors=actors, config=config) as a:
            held = asyncio.create_task(a.call("s", "hold"))
            await asyncio.to_thread(gate.reached.wait)
        assert "node_not_ended" in caplog.text
        assert "this handler holds" in caplog.text
        gate.__exit__()
        await held
        while not a._bridge.thread.is_over:
            await asyncio.sleep(0.001)


@on_asyncio
async def test_serve_forever_ends_at_a_signal():
    async with aio.create_cluster("a", **HERE) as node:
        serving = asyncio.create_task(node.serve_forever())
        while signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
            await asyncio.sleep(0)
        os.kill(os.getpid(), signal.SIGTERM)
        await serving
        assert node.phase == "ended"
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


@on_asyncio
async def test_the_number_of_the_process_goes_into_the_name():
    async with aio.create_cluster("web-{pid}", **HERE) as node:
        assert node.name == f"web-{os.getpid()}"
