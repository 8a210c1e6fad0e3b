"""Subscriptions of programs on asyncio and on threads, with real nodes."""

from __future__ import annotations

import asyncio  # noqa: TID251
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from clusterkit import Config, aio, blocking
from clusterkit.errors import NodeDown, NoSuchActor
from tests.fronts.aio.running import COOKIE, HERE, on_asyncio, until
from tests.promises import Promise

from .counters import HOST, Board, Wall, shown

SMALL = {"cookie": COOKIE, "config": Config(feed_events=8)}


def goes_on(count, update):
    """Return the count after an update, which must neither repeat nor skip an event."""
    assert update.value > count if update.is_snapshot else update.value == count + 1
    return update.value


@Promise("feed-events-in-order")
@pytest.mark.parametrize("run_in", ["thread", "loop"])
@on_asyncio
async def test_tasks_on_asyncio_follow_a_feed_until_their_client_ends(run_in):
    async def follow(updates):
        count = -1
        async for update in updates:
            counts[updates] = count = goes_on(count, update)

    async with (
        aio.create_cluster("a", **HERE, **HOST) as a,
        asyncio.TaskGroup() as tasks,
    ):
        async with aio.create_client(
            "c", nodes=[a.address], run_in=run_in, **SMALL
        ) as c:
            board, counts = c.entity(Board, "k"), {}
            with pytest.raises(NoSuchActor):
                await c.ref(Wall, "nobody").subscribe(Wall.counts).__aenter__()
            late = tasks.create_task(
                board.subscribe(Board.counts, who="x").__aenter__()
            )
            await asyncio.sleep(0)
            late.cancel()
            await asyncio.wait([late])
            await until(lambda: not c._target._runtime.watcher.replicas)
            for _ in range(5):
                tasks.create_task(
                    follow(await board.subscribe(Board.counts).__aenter__())
                )
            for n in 1, 30, 2, 7:
                await board.call(Board.add, n)
            await until(lambda: [*counts.values()] == [40] * 5)


@Promise("feed-events-in-order")
def test_a_thread_waits_with_a_timeout_and_loses_nothing():
    with blocking.create_cluster("a", **HERE, **HOST) as a:
        wall = a.ref(Wall, "wall")
        updates = wall.subscribe(Wall.counts).__enter__()
        start = next(updates)
        with pytest.raises(TimeoutError, match=r"no update within 0\.01 s"):
            updates.next(timeout=0.01)
        assert (updates.next_nowait(), updates.error) == (None, None)
        wall.call(Wall.add)
        assert shown(updates.next(timeout=60)) == 1
        with wall.subscribe(Wall.counts, since=start.id) as resumed:
            assert shown(next(resumed)) == 1
        assert [*resumed] == []
    assert [*updates] == []
    with pytest.raises(NodeDown, match="has ended"):
        updates.next(timeout=60)


def test_threads_read_a_buffer_while_it_changes():
    def follow(updates):
        count = -1
        with updates:
            while count < 1500:
                count = goes_on(count, updates.next(timeout=60))

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    try:
        with (
            blocking.create_cluster("a", **HERE, **HOST) as a,
            blocking.create_client("c", nodes=[a.address], **SMALL) as c,
            ThreadPoolExecutor(3) as pool,
        ):
            wall = c.ref(Wall, "wall")
            done = [pool.submit(follow, wall.subscribe(Wall.counts)) for _ in range(3)]
            for n in [1, 4, 25] * 50:
                wall.call(Wall.add, n)
            for each in done:
                each.result()
    finally:
        sys.setswitchinterval(interval)
