"""What a process that watches feeds gets, shares and asks for."""

from __future__ import annotations

import asyncio  # noqa: TID251
import weakref
from contextlib import AsyncExitStack
from datetime import timedelta

import pytest
import trio

from clusterkit import Config, Middleware, aio, call
from clusterkit.errors import (
    CallTimeout,
    ConfigError,
    DecodeError,
    Moved,
    NodeDown,
    NoSuchActor,
    RemoteFault,
)
from clusterkit.metrics import Metrics
from clusterkit.testing import simulated
from tests.operation.metrics.samples import total
from tests.promises import Promise

from .counters import HOST, Board, Closed, Wall, client_of, read, shown

once = simulated(seeds=[0])
STORE = "store.db"


async def hosts(sim, names="ab"):
    nodes = []
    for name in names:
        seeds = [node.address for node in nodes]
        nodes.append(await sim.start(name, seeds=seeds, store=STORE, **HOST))
    await sim.converged()
    await trio.sleep(2)
    return nodes


def board_at(node, host):
    keys = map(str, range(100))
    return node.entity(
        Board, next(k for k in keys if node.owner(k, kind="board").id == host)
    )


@Promise("feed-events-in-order")
@once
async def test_subscriptions_share_a_stream_a_snapshot_and_each_update(sim):
    a = await sim.start("a", **HOST)
    async with client_of(sim, a) as client, AsyncExitStack() as stack:
        wall, board = client.ref(Wall, "wall"), client.entity(Board, "k")
        await wall.call(Wall.add)
        enter = stack.enter_async_context
        first, second = [await enter(wall.subscribe(Wall.counts)) for _ in "12"]
        other = await enter(board.subscribe(Board.counts))
        await wall.call(Wall.add)
        for _ in "12":
            assert await anext(first) is await anext(second)
        assert (first.next_nowait(), first.error) == (None, None)
        assert await read(other) == [[0]]
        assert await wall.call(Wall.taken) == 1
        assert [*client._runtime.watcher.hosts] == ["a"]
        await trio.sleep(1)
        assert await read(await enter(wall.subscribe(Wall.counts))) == [[2]]
        assert await read(first) == []  # it gets no snapshot that another asked for


@Promise("feed-events-in-order")
@once
async def test_since_goes_on_from_this_process_or_from_the_host(sim):
    a = await sim.start("a", **HOST)
    here = a.ref(Wall, "wall")
    async with here.subscribe(Wall.counts) as updates, client_of(sim, a) as client:
        await here.call(Wall.add, 5)
        ids = [(await anext(updates)).id for _ in range(6)]
        wall, seen = client.ref(Wall, "wall"), {}
        epoch = ids[0].rpartition("-")[0]

        async def resume(since):
            async with wall.subscribe(Wall.counts, since=since) as resumed:
                seen[since] = await read(resumed)

        async with wall.subscribe(Wall.counts, since=ids[4]) as early:
            async with trio.open_nursery() as nursery:
                for since in ids[3], ids[1], ids[2], ids[5]:
                    nursery.start_soon(resume, since)
            assert seen == {ids[n]: [*range(n + 1, 6)] for n in (1, 2, 3, 5)}
            assert await wall.call(Wall.taken) == 1
            for since in (
                "",
                "x",
                "other-1",
                f"{epoch}-99",
                f"{epoch}-{'9' * 5000}",
                "é-٣",
            ):
                await resume(since)
                assert seen[since] == [[5]], since
            await wall.call(Wall.add)
            assert await read(early) == [5, 6]


@Promise("snapshot-after-gap")
@once
async def test_a_slow_watcher_gets_a_snapshot_and_slows_nobody(sim):
    a = await sim.start("a", **HOST)
    async with client_of(sim, a, config=Config(feed_events=4)) as client:
        wall = client.ref(Wall, "wall")
        async with (
            wall.subscribe(Wall.counts) as slow,
            wall.subscribe(Wall.counts) as quick,
        ):
            assert await read(slow) == await read(quick) == [[0]]
            for n in 1, 4, 7:
                await wall.call(Wall.add, 3)
                assert await read(quick) == [n, n + 1, n + 2]
            assert await read(slow) == [[9]]
            await wall.call(Wall.add)
            assert await read(slow) == await read(quick) == [10]


@once
async def test_buffers_have_a_budget_and_an_age_and_end_with_their_watchers(sim):
    a = await sim.start("a", **HOST)
    config = Config(feed_total_bytes=4096, feed_age=4)
    async with client_of(sim, a, config=config) as client:
        async with AsyncExitStack() as stack:
            for key in "abc":
                board = client.entity(Board, key)
                updates = await stack.enter_async_context(board.subscribe(Board.counts))
                await board.call(Board.add, 40)
            await trio.sleep(0.1)
            watcher = client._runtime.watcher
            assert 0 < watcher.budget.used <= 4096
            await trio.sleep(6)
            assert watcher.budget.used == 0
            assert await read(updates) == [[0], [40]]
            await board.call(Board.add)
            last = weakref.ref(await anext(updates))
        assert last() is None
        assert (watcher.replicas, watcher.hosts, watcher.budget.used) == ({}, {}, 0)
        assert await read(updates) == []
        await trio.sleep(0.1)
        assert a._runtime.feeds.watches("board/c") == {}


@Promise("watchers-are-listed")
@Promise("feed-events-in-order")
@once
async def test_a_lost_connection_costs_no_event_and_no_name(sim):
    a = await sim.start("a", **HOST)
    here = a.ref(Wall, "wall")
    async with client_of(sim, a) as client, here.subscribe(Wall.counts):
        wall = client.ref(Wall, "wall", at="a")
        async with wall.subscribe(Wall.counts, who="ann") as updates:
            assert await read(updates) == [[0]]
            sim.network.partition(["a"], ["web"])
            await here.call(Wall.add, 2)
            assert await read(updates, 40) == []
            assert isinstance(updates.error, NodeDown)
            assert await here.call(Wall.present) == []
            sim.network.heal()
            assert await read(updates, 20) == [1, 2]
            assert updates.error is None
            assert await here.call(Wall.present) == ["ann"]


@Promise("snapshot-after-gap")
@pytest.mark.parametrize("end", ["stop", "crash"])
@once
async def test_clients_and_members_follow_an_entity_to_its_next_host(sim, end):
    a, _ = await hosts(sim)
    async with client_of(sim, a) as client:
        board, same = board_at(a, "b"), board_at(client, "b")
        async with (
            board.subscribe(Board.counts) as member,
            same.subscribe(Board.counts) as outside,
        ):
            await board.call(Board.add)
            assert await read(member) == await read(outside) == [[0], 1]
            await getattr(sim, end)("b")
            seen = await read(member, 8)
            kept = await board.call(Board.counted)
            assert seen == await read(outside) == [[kept]]
            await board.call(Board.add)
            assert await read(member) == await read(outside) == [kept + 1]


@Promise("snapshot-after-gap")
@once
async def test_a_client_leaves_a_host_that_its_cluster_has_lost(sim):
    a, _, _ = await hosts(sim, "abc")
    async with client_of(sim, a) as client:
        await client.call("wall", "taken")
        board = board_at(client, "b")
        async with board.subscribe(Board.counts) as updates:
            for other in "ac":
                sim.network.cut("b", other)
            await read(updates, 30)
            await board.call(Board.add)
            assert await read(updates) == [1]


@Promise("watchers-are-listed")
@once
async def test_a_name_stays_until_its_last_subscription_ends(sim):
    a = await sim.start("a", **HOST)
    async with client_of(sim, a, config=Config(max_message=4096)) as client:
        wall = client.ref(Wall, "wall")

        async def present():
            await trio.sleep(0.1)
            return await a.call("wall", "present")

        async def stay(who):
            async with wall.subscribe(Wall.counts, who=who):
                await trio.sleep(1)

        async with wall.subscribe(Wall.counts, who="ann"):
            async with trio.open_nursery() as nursery:
                for who in "ann", *(f"{n}{'🙂' * 250}" for n in range(20)):
                    nursery.start_soon(stay, who)
                assert len(await present()) == 21
            assert await present() == ["ann"]
        assert await present() == []


@once
async def test_only_the_opening_raises(sim):
    a = await sim.start("a", **HOST)
    async with client_of(sim, a, config=Config(feed_events=2)) as client:
        wall = client.ref(Wall, "wall")
        async with wall.subscribe(Wall.counts) as updates:
            assert await read(updates, 1.1) == [[0]]
            await wall.call(Wall.cause, "closed")
            with pytest.raises(Closed, match="wall@a counts: not now"):
                await wall.subscribe(Wall.counts).__aenter__()
            await wall.call(Wall.add)
            assert await read(updates) == [1]
            await wall.call(Wall.add, 5)
            assert await read(updates, 20) == []
            assert isinstance(updates.error, Closed)
            assert await wall.call(Wall.taken) < 25
            await wall.call(Wall.cause, None)
            assert await read(updates, 3) == [[6]]
            assert updates.error is None


@once
async def test_an_opening_fails_as_a_call_would(sim):
    a = await sim.start("a", actors={"wall": Wall})
    async with client_of(sim, a) as client:

        async def fails(ref, error, text, seconds):
            began = sim.now
            with pytest.raises(error, match=text):
                await ref.subscribe(Wall.counts).__aenter__()
            assert sim.now - began == pytest.approx(seconds, abs=0.1)
            assert not client._runtime.watcher.replicas

        await fails(client.ref(Wall, "nobody"), NoSuchActor, "nobody", 0)
        board = client.entity(Board, "k").within(timedelta(seconds=2))
        await fails(board, NodeDown, "board/k cannot be reached: .*'board'", 2)
        with pytest.raises(RemoteFault, match=r"CallingSelf.*self\.counts\(\)"):
            await client.call("wall", "watch_self")
        sim.pause("a")
        await fails(
            client.ref(Wall, "wall").within(0.5), CallTimeout, "within 0.5 s", 0.5
        )
        sim.resume("a")


@once
async def test_an_opening_gives_up_on_an_entity_that_keeps_moving(sim, monkeypatch):
    def redirect(_, name):
        tries.append(name)
        raise Moved("a")

    a, tries = await sim.start("a", **HOST), []
    monkeypatch.setattr("clusterkit.feeds.host.FeedHost._class_of", redirect)
    with pytest.raises(NodeDown, match="still moving"):
        await a.entity(Board, "k").subscribe(Board.counts).__aenter__()
    assert len(tries) < 50


@Promise("snapshot-after-gap")
@once
async def test_a_snapshot_replaces_an_event_that_cannot_be_decoded(sim, caplog):
    a = await sim.start("a", **HOST)
    async with client_of(sim, a) as client:
        wall = client.ref(Wall, "wall")
        async with wall.subscribe(Wall.counts) as updates:
            start = await anext(updates)
            await wall.call(Wall.add)
            assert await read(updates) == [1]
            await wall.call(Wall.add_oddly)
            assert await read(updates) == [[2]]
            async with wall.subscribe(Wall.counts, since=start.id) as resumed:
                assert await read(resumed) == [[2]]
            assert await read(updates, 1.1) == []
            await wall.call(Wall.cause, "odd")
            with pytest.raises(
                DecodeError, match=r"snapshot of wall counts .* not known"
            ):
                await wall.subscribe(Wall.counts).__aenter__()
    assert caplog.text.count("feed_not_decoded") == 1


@once
async def test_outgoing_middleware_adds_metadata_to_a_watch_or_refuses_it(sim):
    seen = []

    class Token(Middleware):
        def outgoing(self, message):
            if message.actor == "board/secret":
                raise PermissionError(message.kind)
            message.metadata["token"] = "t"

        def incoming(self, message):
            seen.append((message.kind, message.event, dict(message.metadata)))

    a = await sim.start("a", middleware=[Token()], **HOST)
    async with a.entity(Board, "k").subscribe(Board.counts):
        assert seen == [("watch", "counts", {"token": "t"})]
        with pytest.raises(PermissionError, match="watch"):
            await (
                a.entity(Board, "secret").subscribe(Board.counts, who="x").__aenter__()
            )


@once
async def test_the_loop_ends_with_its_client(sim):
    a = await sim.start("a", **HOST)
    async with trio.open_nursery() as nursery:
        async with client_of(sim, a) as client:
            wall = client.ref(Wall, "wall")
            updates = await wall.subscribe(Wall.counts).__aenter__()
            nursery.start_soon(read, updates, 1000)
            await trio.sleep(1)
    assert sim.now < 2
    assert isinstance(updates.error, NodeDown)
    await updates.__aexit__(None, None, None)
    with pytest.raises(NodeDown, match="has ended"):
        await wall.subscribe(Wall.counts).__aenter__()


@once
async def test_misuse_is_named(sim):
    wall = (await sim.start("a", **HOST)).ref(Wall, "wall")
    for wrong in "counts", Wall.add:
        with pytest.raises(TypeError, match="marked @feed"):
            wall.subscribe(wrong)
    for who in "", 7, "x" * 257, "\ud800":
        with pytest.raises(ConfigError, match="who must be"):
            wall.subscribe(Wall.counts, who=who)
    with pytest.raises(ConfigError, match="since must be"):
        wall.subscribe(Wall.counts, since=7)
    updates = wall.subscribe(Wall.counts)
    with pytest.raises(RuntimeError, match=r"its `with` block \(`async with` on trio"):
        await anext(updates)
    async with trio.open_nursery() as nursery, updates:
        nursery.start_soon(read, updates, 1000)
        await trio.sleep(1)
        with pytest.raises(RuntimeError, match="give each its own"):
            await anext(updates)
    assert sim.now < 2
    with pytest.raises(RuntimeError, match="only once"):
        await updates.__aenter__()


class Reader(aio.GenServer):
    @call
    async def follow(self) -> list:
        wall = self.node.ref(Wall, "wall")
        async with wall.subscribe(Wall.counts) as updates:
            seen = [shown(await anext(updates))]
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(updates), 5)
            for n in 1, 9:
                await wall.call(Wall.add, n)
                await asyncio.sleep(1)
                seen.append(shown(await anext(updates)))
            return seen


@once
async def test_a_handler_on_asyncio_subscribes_and_the_metrics_count(sim):
    options = {"config": Config(feed_events=2, call_timeout=20)}
    actors, metrics = {"wall": Wall, "reader": Reader}, Metrics()
    a = await sim.start("a", actors=actors, middleware=[metrics], **options)
    assert await a.call("reader", "follow") == [[0], 1, [10]]
    async with a.ref(Wall, "wall").subscribe(Wall.counts) as updates:
        for _ in range(3):
            await a.call("wall", "add")
            await trio.sleep(0.1)
        assert total(metrics, "feed_buffer_bytes", side="watcher") > 0
        assert total(metrics, "feed_buffer_bytes", side="host") > 0
        assert await read(updates) == [[10], [13]]
        assert total(metrics, "feed_subscriptions", state="served") == 1
        assert total(metrics, "feed_watches") == 1
    assert total(metrics, "feed_subscriptions") == 0
    assert total(metrics, "feed_updates_total", type="event") == 4
    assert total(metrics, "feed_updates_total", type="snapshot") >= 4
    assert total(metrics, "feed_overruns_total") == 1
