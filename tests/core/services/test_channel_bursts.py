"""A channel delivers a burst, within the limits of a handler's queue."""

from __future__ import annotations

import pytest
import trio

from clusterkit.cluster.services.subscriptions import (
    ChannelMessage,
    ChannelSubscription,
)
from clusterkit.testing import simulated
from tests.core.clients.counters import client_of
from tests.waiting import until

once = simulated(seeds=[0])


async def hang(_):
    await trio.sleep_forever()


async def stalled(sim):
    """Return a node whose handler hangs in its first message."""
    node = await sim.start("a")
    node.channels.join("x", hang)
    await node.channels.send("x", None)
    await until(lambda: not node.channels.statistics().waiting)
    return node


async def send(node, count, value=0):
    """Return how many messages wait after these, and how many were dropped."""
    for _ in range(count):
        await node.channels.send("x", value)
    statistics = node.channels.statistics()
    return statistics.waiting, statistics.dropped


@pytest.mark.parametrize("receiver", ["sender", "member", "client"])
@once
async def test_a_burst_from_a_tight_loop_arrives_whole(sim, receiver, caplog):
    async def note(message):
        await trio.lowlevel.checkpoint()
        values.append(message.value)

    values, a = [], await sim.start("a")
    b = await sim.start("b", seeds=[a.address])
    async with client_of(sim, "b") as client:
        {"sender": a, "member": b, "client": client}[receiver].channels.join("x", note)
        await until(lambda: a.channels.members("x"))
        for number in range(3000):
            assert await a.channels.send("x", number) == 1
        await until(lambda: len(values) == 3000)
    assert values == [*range(3000)]
    assert "channel_" not in caplog.text


@once
async def test_65536_messages_wait(sim):
    node = await stalled(sim)
    assert await send(node, 65_536) == (65_536, 0)
    assert await send(node, 1) == (65_536, 1)
    node.channels.leave("x")


@once
async def test_16_mib_wait_and_handled_messages_make_room(sim):
    node, value = await sim.start("a"), bytes(8192 - 3)  # its header has three bytes
    lock = trio.Lock()

    async def handle(_):
        async with lock:
            pass

    node.channels.join("x", handle)
    for dropped in range(2):
        async with lock:
            await send(node, 1)
            await until(lambda: not node.channels.statistics().waiting)
            assert await send(node, 2048, value) == (2048, dropped)
            assert await send(node, 1) == (2048, dropped + 1)
        await trio.sleep(1)


@once
async def test_1000_messages_wait_whatever_their_size_and_age(sim):
    node = await stalled(sim)
    await send(node, 999, bytes(20_000))
    await trio.sleep(60)
    assert await send(node, 1, bytes(20_000)) == (1000, 0)
    assert await send(node, 1) == (1000, 1)
    node.channels.leave("x")


@once
async def test_a_burst_lasts_5_seconds(sim):
    node = await stalled(sim)
    await send(node, 1000)
    await trio.sleep(4.9)
    assert await send(node, 1) == (1001, 0)
    await trio.sleep(0.2)
    assert await send(node, 1) == (1001, 1)
    node.channels.leave("x")


@pytest.mark.parametrize(("size", "pause"), [(20_000, 0), (1, 6)])
@once
async def test_a_client_has_the_same_limits(sim, size, pause, caplog):
    node = await sim.start("a")
    async with client_of(sim, "a") as client:
        client.channels.join("x", hang)
        await until(lambda: node.channels.members("x"))
        for _ in range(2):
            await send(node, 550, bytes(size))
            await trio.sleep(pause or 1)
        assert client.channels._joined["x"][0].waiting == 1000
        client.channels.leave("x")
    assert "its handler is too slow" in caplog.text


@once
async def test_a_burst_for_a_slow_handler_displaces_no_later_message(sim):
    async def slow(message):
        await trio.sleep(0.02)
        values.append(message.value)

    values, node = [], await sim.start("a")
    node.channels.join("x", slow)
    await send(node, 3000)
    for _ in range(60):
        await trio.sleep(1)
        await send(node, 1, 1)
    await until(lambda: len(values) == 3060)


@once
async def test_a_slow_handler_lags_by_seconds_and_not_by_minutes(sim):
    async def slow(message):
        await trio.sleep(0.005)
        lags.append(sim.now - message.value)

    lags, node = [], await sim.start("a")
    node.channels.join("x", slow)
    for _ in range(60):  # twice as many as it handles
        await send(node, 200, sim.now)
        await trio.sleep(0.5)
    assert max(lags) < 12
    node.channels.leave("x")


async def test_a_handler_that_never_waits_lets_other_tasks_run(mock_clock, nursery):
    subscription = ChannelSubscription("x", wants_kept=False)
    for number in range(100):
        subscription.put(ChannelMessage("x", "a", number))
    nursery.start_soon(subscription.run, lambda _: mock_clock.jump(0.01))
    while subscription.waiting == 100:
        await trio.lowlevel.checkpoint()
    assert subscription.waiting > 90
