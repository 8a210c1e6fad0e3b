"""When the events and snapshots of a feed leave its actor."""

from __future__ import annotations

from contextlib import suppress

import pytest
import trio

from clusterkit import Config, Rejected, call, feed
from clusterkit.errors import (
    CallTimeout,
    EncodeError,
    NoSuchActor,
    NoSuchHandler,
    NotSaved,
    RemoteFault,
)
from clusterkit.testing import simulated
from tests.promises import Promise
from tests.store.nodes import node_with

from .boards import STORE, Board, Durable, Named, Plain, board, seen

once = simulated(seeds=[0])
every = pytest.mark.parametrize("cls", [Named, Plain, Durable])


async def failing(work):
    with pytest.raises((RemoteFault, Rejected)):
        await work


@Promise("feed-events-in-order")
@every
@once
async def test_events_wait_for_the_end_of_their_turn(sim, cls):
    _, ref = await board(sim, cls)
    await ref.call(cls.say, "unwatched")
    async with ref.subscribe(cls.lines) as updates, trio.open_nursery() as nursery:
        assert await seen(updates) == [["unwatched"]]
        await ref.call(cls.begin, "at once", 0.1)
        await ref.call(cls.wait, 0.5)  # a turn without events holds up none
        assert [updates.next_nowait().value] == ["at once"]
        await ref.call(cls.begin, "behind", 0.1)
        nursery.start_soon(ref.call, cls.pay, "paid", 1)
        assert await seen(updates, 0.9) == []
        assert await seen(updates) == ["paid", "behind"]


@Promise("feed-shows-only-committed")
@Promise("snapshot-after-gap")
@every
@once
async def test_a_crash_drops_its_events_and_brings_a_snapshot(sim, cls):
    _, ref = await board(sim, cls)
    async with ref.subscribe(cls.lines) as updates:
        await ref.call(cls.pay, "one")
        await failing(ref.call(cls.pay, "two", 0, "crash"))
        assert await seen(updates, 1) == [[], "one", [] if cls is Named else ["one"]]


@Promise("feed-shows-only-committed")
@every
@once
async def test_the_turn_of_a_task_holds_its_events(sim, cls):
    _, ref = await board(sim, cls)
    async with ref.subscribe(cls.lines) as updates:
        await ref.call(cls.begin, "one", 0, "")
        assert await seen(updates, 0.9) == [[]]
        assert await seen(updates) == ["one"]
        await ref.call(cls.begin, "two", 0, "crash")
        assert await seen(updates, 2) == [[] if cls is Named else ["one"]]


@once
async def test_a_concurrent_handler_holds_no_events(sim):
    _, ref = await board(sim, Named)
    async with ref.subscribe(Named.lines) as updates, trio.open_nursery() as nursery:
        nursery.start_soon(ref.call, Named.beside, "now", 1)
        await trio.sleep(0.01)
        nursery.start_soon(ref.call, Named.wait, 1)
        assert await seen(updates) == [[], "now"]


@Promise("feed-events-in-order")
@once
async def test_the_last_turn_of_a_sound_run_sends_its_events(sim):
    _, ref = await board(sim, Plain)
    async with ref.subscribe(Plain.lines) as updates:
        await ref.call(Plain.pay, "bye", 0, "exit")
        assert await seen(updates, 1) == [[], "bye", ["bye"]]


@Promise("feed-events-in-order")
@once
async def test_a_burst_of_casts_sends_nothing_of_the_one_that_crashes(sim):
    node, _ = await board(sim, Named)
    other = await sim.start("b", seeds=[node.address])
    ref = other.ref(Named, "board", at="a")
    async with ref.subscribe(Named.lines) as updates:
        for line in "abcdefghijkl":
            await ref.cast(Named.mention, line)
        assert await seen(updates) == [[], *"abcdefghijkl"]
        for line in [*"mnopqrstuvw", "crash"]:
            await ref.cast(Named.mention, line)
        found = await seen(updates)
        assert "crash" not in found
        assert found[-1] == []


@Promise("feed-shows-only-committed")
@pytest.mark.parametrize("cls", [Plain, Durable])
@once
async def test_a_save_that_fails_drops_the_events(sim, cls):
    _, ref = await board(sim, cls, config=Config(durable_timeout=0.3))
    async with ref.subscribe(cls.lines) as updates:
        sim.store(STORE).fill()
        with pytest.raises((NotSaved, CallTimeout)):
            await ref.call(cls.pay, "x" * 100_000)
        found = await seen(updates, 2)
        assert len(found) > 1
        assert found == [[]] * len(found)


@Promise("feed-shows-only-committed")
@Promise("feed-events-in-order")
@once
async def test_an_undone_turn_drops_only_its_own_events(sim):
    _, ref = await board(sim, Durable)
    async with ref.subscribe(Durable.lines) as updates:
        await ref.call(Durable.begin, "of a task", 0.5)
        await failing(ref.call(Durable.pay, "undone", 1, "reject"))
        await ref.call(Durable.say, "kept")
        assert await seen(updates) == [[], "of a task", "kept"]


@Promise("feed-shows-only-committed")
@once
async def test_events_and_snapshots_wait_for_the_commit(sim):
    node, ref = await board(sim, Durable)
    other = await sim.start("b", seeds=[node.address])
    await trio.sleep(1)
    async with ref.subscribe(Durable.lines) as updates, trio.open_nursery() as nursery:
        sim.store(STORE).latency(0.5)
        began = sim.now
        nursery.start_soon(ref.call, Durable.say, "one")
        assert await seen(updates) == [[]]
        async with other.entity(Durable, "k").subscribe(Durable.lines) as later:
            assert sim.now - began >= 1  # the commit, and then the check
            assert await seen(later) == [["one"]]
        assert await seen(updates) == ["one"]


@Promise("feed-shows-only-committed")
@pytest.mark.parametrize("then", [None, "reject"])
@once
async def test_the_events_of_a_turn_do_not_leave_with_an_earlier_commit(sim, then):
    _, ref = await board(sim, Durable)

    async def pay():
        with suppress(Rejected):
            await ref.call(Durable.pay, "two", 0, then)

    async with ref.subscribe(Durable.lines) as updates, trio.open_nursery() as nursery:
        assert await seen(updates) == [[]]
        sim.store(STORE).latency(0.5)
        nursery.start_soon(ref.call, Durable.say, "one")
        await trio.sleep(0.1)
        nursery.start_soon(pay)
        assert await seen(updates, 0.65) == ["one"]
        assert await seen(updates, 2) == ([] if then else ["two"])


@Promise("feed-shows-only-committed")
async def test_a_turn_that_a_real_store_refuses_is_not_shown(store_url):
    async with (
        node_with(store_url, entities=[Durable]) as node,
        node_with(store_url, "rival", entities=[Durable]) as rival,
    ):
        ref = node.entity(Durable, "k").within(60)
        await ref.call(Durable.say, "first")
        committed = ["first", "theirs", "mine"]
        async with ref.subscribe(Durable.lines) as updates:
            await rival.entity(Durable, "k").within(60).call(Durable.say, "theirs")
            await ref.call(Durable.say, "mine")  # its first run lacks that line
            shown = []
            while shown != committed:
                update = await anext(updates)
                shown = update.value if update.is_snapshot else [*shown, update.value]
                assert shown == committed[: len(shown)]


@once
async def test_a_snapshot_cannot_change_a_durable_state(sim):
    class Greedy(Durable, kind="greedy"):
        @feed
        def lines(self):
            self.kept.append("taken")
            return super().lines()

        @call
        def get(self):
            return self.kept

    _, ref = await board(sim, Greedy)
    async with ref.subscribe(Greedy.lines) as updates:
        assert await seen(updates) == [["taken"]]
        assert await ref.call(Greedy.get) == []


@Promise("snapshot-between-handlers")
@once
async def test_a_snapshot_is_taken_between_turns(sim):
    _, ref = await board(sim, Named)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(failing, ref.call(Named.pay, "half", 1, "crash"))
        await trio.sleep(0.1)
        async with ref.subscribe(Named.lines) as updates:
            assert await seen(updates) == [[]]


@Promise("snapshot-between-handlers")
@Promise("feed-events-in-order")
@every
@once
async def test_a_snapshot_waits_for_the_second_half_of_a_handler(sim, cls):
    class Halves(cls, **({} if cls is Named else {"kind": "halves"})):
        @call
        async def halves(self):
            self.add("first")
            await trio.sleep(1)
            self.add("second")

    _, ref = await board(sim, Halves)
    async with ref.subscribe(cls.present), trio.open_nursery() as nursery:
        nursery.start_soon(ref.call, Halves.halves)
        await trio.sleep(0.1)
        async with ref.subscribe(cls.lines) as updates:
            await ref.call(cls.say, "after")
            assert await seen(updates) == [["first", "second"], "after"]


@once
async def test_publish_copies_and_checks_an_event_also_without_watchers(sim):
    class Changing(Named):
        @call
        def change(self):
            event = {"n": 1}
            self.lines.publish(event)
            event["n"] = 2

        @call
        def unsendable(self):
            with pytest.raises(EncodeError):
                self.lines.publish(object())
            return "raised"

    node, ref = await board(sim, Changing)
    assert await ref.call(Changing.unsendable) == "raised"
    assert node._runtime.feeds is None
    async with ref.subscribe(Changing.lines) as updates:
        await ref.call(Changing.change)
        assert await seen(updates) == [[], {"n": 1}]


@pytest.mark.parametrize("cls", [Named, Durable])
@once
async def test_an_error_of_the_snapshot_goes_to_the_watcher_alone(sim, cls, caplog):
    _, ref = await board(sim, cls)
    await ref.call(cls.say, "broken")
    await ref.call(cls.begin, "alive", 1)
    with pytest.raises(RemoteFault, match="ValueError: broken"):
        await ref.subscribe(cls.lines).__aenter__()
    await ref.call(cls.say, "closed")
    with pytest.raises(Rejected, match="closed"):
        await ref.subscribe(cls.lines).__aenter__()
    [record] = [r for r in caplog.records if r.levelname == "ERROR"]
    assert (record.event, record.fields["feed"]) == ("snapshot_failed", "lines")


@once
async def test_a_missing_actor_or_feed_is_named(sim):
    class Other(Named):
        @feed
        def news(self):
            return 0

    node, ref = await board(sim, Named)
    with pytest.raises(NoSuchHandler, match="no feed 'news'; it has lines, present"):
        await ref.subscribe(Other.news).__aenter__()
    with pytest.raises(NoSuchActor, match="no actor 'nobody' runs on a"):
        await node.ref(Named, "nobody").subscribe(Board.lines).__aenter__()
    assert node._runtime.feeds.sources == {}


@Promise("snapshot-after-gap")
@once
async def test_watchers_outlast_an_actor_that_stops_and_comes_back(sim):
    node, ref = await board(sim, Named)
    async with ref.subscribe(Named.lines) as updates:
        await node.stop("board")
        assert await seen(updates, 1) == [[]]
        assert isinstance(updates.error, NoSuchActor)
        await node.start("board", Named)
        await ref.call(Named.say, "again")
        assert await seen(updates, 10) == [["again"]]


@Promise("snapshot-after-gap")
@once
async def test_a_turn_with_more_events_than_a_buffer_holds_gives_a_snapshot(sim):
    class Counting(Named):
        @call
        def flood(self, n):
            self.say(*map(str, range(n)))
            return self._clusterkit_process.runtime.feeds.sources["board"].held.size

    _, ref = await board(sim, Counting, config=Config(feed_bytes=1000))
    async with ref.subscribe(Counting.lines) as updates:
        assert await ref.call(Counting.flood, 500) <= 2000
        await ref.call(Counting.say, "after")
        lines = []
        for value in await seen(updates):
            lines = value if isinstance(value, list) else [*lines, value]
        assert lines == [*map(str, range(500)), "after"]


@once
async def test_an_entity_that_crashes_at_each_start_is_woken_twice_a_second(sim):
    starts = []

    class Frail(Plain, kind="frail"):
        def init(self):
            starts.append(sim.now)
            self.send_after(0.01, "crash")

        def handle_info(self, message):
            raise ValueError(message)

    _, ref = await board(sim, Frail)
    async with ref.subscribe(Frail.lines):
        await trio.sleep(2.9)
    assert len(starts) == 6
    await trio.sleep(2)
    assert len(starts) == 6


@once
async def test_an_entity_that_cannot_start_fails_its_watches(sim):
    _, ref = await board(sim, Plain)
    async with ref.subscribe(Plain.lines) as updates:
        sim.store(STORE).down()
        with suppress(RemoteFault):
            await ref.call(Plain.pay, "lost", 0, "crash")
        assert await seen(updates, 8) == [[]]
        assert "StoreDown" in str(updates.error)
        sim.store(STORE).up()
        assert await seen(updates, 10) == [[]]
        assert updates.error is None
