"""A busy actor lets other tasks run after a limited time and number of messages."""

from __future__ import annotations

from itertools import pairwise

import pytest
import trio

from clusterkit import GenServer, call, cast
from clusterkit.runtime.time_slice import SLICE_MESSAGES, SLICE_SECONDS, STRIDE
from tests.unit.nodes import alone, statistics_of, virtual


class Computing(GenServer):
    """Its handlers block the event loop for a given time."""

    mailbox = 50_000

    def __init__(self):
        self.done = 0

    @cast
    async def compute(self, seconds):
        trio.lowlevel.current_clock().jump(seconds)
        self.done += 1

    @cast
    async def wait(self):
        await trio.sleep(1000)

    @call
    async def read(self):
        return self.done


async def longest_hold(node, costs):
    """Return the longest time for which no other task could run.

    That may be two turns: one pass of the scheduler can end with the actor, and the
    next begin with it.
    """
    server, gaps = node._runtime.local("x").server, []
    last = server.done + len(costs)
    for cost in costs:
        node.cast_nowait("x", "compute", cost)
    while server.done < last:
        before = trio.current_time()
        await trio.lowlevel.checkpoint()
        gaps.append(trio.current_time() - before)
    return max(gaps)


@virtual
async def test_after_each_slow_handler_other_tasks_run():
    async with alone() as node:
        await node.start("x", Computing)
        assert await longest_hold(node, [0.01] * 32) < 0.021


@pytest.mark.trio_only("a handler on asyncio ends the turn")
@virtual
async def test_a_turn_of_fast_handlers_has_a_time_limit():
    async with alone() as node:
        await node.start("x", Computing)
        cost = SLICE_SECONDS / 20
        hold = await longest_hold(node, [cost] * 500)
        assert SLICE_SECONDS <= hold + 1e-9 < 2 * 1.2 * SLICE_SECONDS


@virtual
async def test_slow_handlers_after_fast_ones_are_noticed():
    async with alone() as node:
        await node.start("x", Computing)
        costs = [0.0] * 40 + [0.01] * 200
        # After fast messages, up to 32 slow ones may pass before the loop looks at the
        # clock.
        await longest_hold(node, costs)
        assert await longest_hold(node, [0.01] * 200) < 0.021


@pytest.mark.trio_only("a handler on asyncio ends the turn")
@virtual
async def test_a_turn_has_a_limit_of_messages():
    async with alone() as node:
        ref = await node.start("x", Computing)
        server, turns = node._runtime.local("x").server, [0]
        for _ in range(20_000):
            ref.cast_nowait(Computing.compute, 0.0)
        while server.done < 20_000:
            await trio.lowlevel.checkpoint()
            turns.append(server.done)
        # Two turns may follow each other; see `longest_hold`.
        most = max(after - before for before, after in pairwise(turns))
        assert SLICE_MESSAGES <= most < 2 * (SLICE_MESSAGES + STRIDE)


@virtual
async def test_the_statistics_of_a_busy_actor_are_nearly_current():
    async with alone() as node:
        ref = await node.start("x", Computing)
        for _ in range(64):
            ref.cast_nowait(Computing.compute, 0.0)
        ref.cast_nowait(Computing.wait)
        await trio.sleep(1)
        assert 64 - STRIDE < statistics_of(node, "x").handled <= 64


@virtual
async def test_the_statistics_of_an_actor_with_slow_handlers_are_current():
    class Slow(GenServer):
        @cast
        async def work(self):
            await trio.sleep(0.05)

    async with alone() as node:
        ref = await node.start("x", Slow)
        for _ in range(30):
            ref.cast_nowait(Slow.work)
        await trio.sleep(0.05 * 15.5)
        assert statistics_of(node, "x").handled == 15
