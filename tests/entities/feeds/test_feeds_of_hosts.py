"""What a host does for watched keys: idleness, moves, presence, middleware and limits."""

from __future__ import annotations

from contextlib import AsyncExitStack
from unittest.mock import ANY, Mock

import pytest
import trio

from clusterkit import Config, Middleware, Rejected
from clusterkit.errors import MailboxFull, RemoteFault
from clusterkit.feeds.host import FeedHost
from clusterkit.testing import simulated
from clusterkit.wire.feeds import (
    Failed,
    FeedEvents,
    FeedSnapshot,
    MovedTo,
    Past,
    Unwatch,
    Watch,
    Who,
)
from clusterkit.wire.stream_values import encode_value
from tests.core.clients.counters import client_of
from tests.entities.carts import counts, hosts, key_at
from tests.promises import Promise
from tests.sim.rings import until

from .boards import STORE, Durable, Named, Plain, board, line_to, seen

once = simulated(seeds=[0])
both = pytest.mark.parametrize("cls", [Plain, Durable])


def kinds(items):
    return [type(item) for item in items]


async def neighbour(sim, node, **options):
    other = await sim.start("b", seeds=[node.address], **options)
    await sim.converged()
    return other


@both
@once
async def test_watchers_do_not_keep_an_entity_awake(sim, cls):
    node, ref = await board(sim, cls)
    async with ref.subscribe(cls.lines) as updates, line_to("a", node) as line:
        await ref.call(cls.say, "one")  # the last save of `Plain` raises its version
        await line.send(Watch(1, "cart/k", "lines"))
        [(_, epoch, number, _)] = await line.read()
        assert await seen(updates, 65) == [[], "one"]
        await line.send(Watch(2, "cart/k", "lines", epoch, 0))
        [past] = await line.read()
        assert (type(past), line.values(past), number) == (Past, ["one"], 1)
        assert (counts(node).active, counts(node).started) == (0, 1)
        await ref.call(cls.say, "two")
        assert await seen(updates) == [["one"], "two"]
        assert (await line.read())[0].epoch != epoch


def ticking(cls):
    class Ticker(cls, kind="cart"):
        def init(self):
            self.send_after(4, "tick")

        def handle_info(self, message):
            self.lines.publish(message)
            self.init()

    return Ticker


@both
@once
async def test_watchers_keep_an_entity_with_a_timer_awake(sim, cls):
    node, ref = await board(sim, ticking(cls))
    async with ref.subscribe(cls.lines) as updates:
        assert await seen(updates, 21) == [[], *["tick"] * 5]
        assert counts(node).started == 1
    await until(lambda: not counts(node).active)


@both
@once
async def test_a_watcher_that_resumes_starts_an_entity_that_had_a_timer(sim, cls):
    node, ref = await board(sim, ticking(cls))
    async with ref.subscribe(cls.lines) as updates:
        position = (await anext(updates)).id
    await until(lambda: not counts(node).active, 15)
    async with ref.subscribe(cls.lines, since=position) as updates:
        assert await seen(updates, 5) == [[], "tick"]


@pytest.mark.parametrize("who", [None, "ann"])
@pytest.mark.parametrize("is_used_again", [False, True])
@once
async def test_an_entity_that_has_exited_ends_with_its_watchers(
    sim, who, is_used_again
):
    class Match(Plain, kind="cart"):
        idle = None

        async def confirm(self):
            pass

    node = await sim.start("a", entities=[Match], config=Config(feed_age=4))
    ref = node.entity(Match, "k")
    async with ref.subscribe(Match.lines, who=who) as updates:
        await ref.call(Match.pay, "last", 0, "exit")
        assert await seen(updates, 3) == [[], "last", []]
        if is_used_again:
            await ref.call(Match.say, "again")
        assert (counts(node).active, counts(node).started) == (1, 2)
    await until(lambda: not node._runtime.feeds.sources)
    assert counts(node).active == is_used_again


@Promise("snapshot-after-gap")
@once
async def test_watchers_see_that_idleness_ends_a_state_without_a_store(sim):
    class Brief(Plain, kind="cart"):
        idle = 1

    node = await sim.start("a", entities=[Brief])
    ref = node.entity(Brief, "k")
    await ref.call(Brief.say, "one")
    async with ref.subscribe(Brief.lines) as updates:
        assert await seen(updates, 8) == [["one"], []]
        assert (counts(node).active, counts(node).started) == (0, 2)
        await ref.call(Brief.say, "two")
        assert await seen(updates, 8) == [[], "two", []]
    await trio.sleep(1)
    await ref.call(Brief.say, "three")
    async with ref.subscribe(Brief.lines) as updates:
        assert (await seen(updates, 8))[-1] == []


@Promise("snapshot-after-gap")
@pytest.mark.parametrize(
    ("cls", "is_idle"), [(Plain, True), (Durable, True), (Durable, False)]
)
@once
async def test_a_change_by_another_node_reaches_the_watchers(sim, cls, is_idle):
    class Watched(cls, kind="cart"):
        idle = 1 if is_idle else 1000

    _, ref = await board(sim, Watched)
    rival = await sim.start("rival", entities=[cls], store=STORE, ring="rivals")
    async with ref.subscribe(cls.lines) as updates:
        assert await seen(updates, 3) == [[]]
        await rival.entity(cls, "k").call(cls.pay, "elsewhere")
        assert await seen(updates, 30) == [["elsewhere"]]
        if cls is Durable:
            await rival.entity(cls, "k").call(cls.remove)
            assert await seen(updates, 30) == [[]]


@Promise("snapshot-after-gap")
@once
async def test_watches_of_running_and_idle_keys_are_sent_to_the_next_owner(sim):
    web, a, _ = await hosts(sim, "ab", Plain, store=STORE)
    busy = key_at(web, "a")
    idle = next(
        key for key in map(str, range(99)) if web.owner(key, kind="cart").id == "a"
    )
    async with line_to("a", web) as line:
        await line.send(
            Watch(1, f"cart/{busy}", "lines"),
            Watch(2, f"cart/{idle}", "lines"),
            Watch(3, f"cart/{key_at(web, 'b')}", "lines"),
        )
        assert await line.read(13) == [MovedTo(3, "b"), ANY, ANY]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(web.entity(Plain, busy).call, Plain.pay, "last", 1)
            await line.read()
            a.set_online(False)
        moved_idle, events, moved_busy = await line.read()
        assert (moved_idle, moved_busy) == (MovedTo(2, "b"), MovedTo(1, "b"))
        assert line.values(events) == ["last"]
        assert counts(a).active == 0


@Promise("snapshot-after-gap")
@once
async def test_a_key_that_gets_another_owner_as_it_goes_idle_sends_its_watch_on(sim):
    class Slow(Plain):
        idle = 0.1

        async def terminate(self, reason):
            await trio.sleep(1)

    web, a, _ = await hosts(sim, "ab", Slow)
    async with line_to("a", web) as line:
        await line.send(Watch(1, f"cart/{key_at(web, 'a')}", "lines"))
        await line.read(0.5)
        a.set_online(False)
        assert await line.read(1) == [MovedTo(1, "b")]


@Promise("snapshot-after-gap")
@once
async def test_a_merge_and_a_lost_value_give_a_snapshot(sim):
    class Merging(Plain, kind="cart"):
        def merge(self, value):
            self.kept += value

        def dump(self):
            return object() if "unsendable" in self.kept else self.kept

    node, ref = await board(sim, Merging)
    async with ref.subscribe(Plain.lines) as updates:
        other = encode_value(node.kernel.codec, ["merged"])
        node._runtime.local("cart/k").receive([other])
        assert await seen(updates, 4) == [[], ["merged"]]
        with pytest.raises(RemoteFault, match="DumpFailed"):
            await ref.call(Plain.say, "unsendable")
        assert await seen(updates, 14) == ["unsendable"]  # it does not go idle
        node._runtime.local("cart/k").close("shutdown")
        assert await seen(updates, 14) == [["merged"]]


@Promise("snapshot-after-gap")
@once
async def test_what_a_new_run_publishes_does_not_continue_the_old_epoch(sim):
    class Early(Plain, kind="cart"):
        idle = 1

        async def init(self):
            await self.note.start("early", 0, None)
            await trio.sleep(0.1)

    _, ref = await board(sim, Early)
    async with ref.subscribe(Plain.lines) as updates:
        assert await seen(updates, 2) == [[]]
        await ref.call(Plain.say, "one")
        assert await seen(updates) == [[], "one"]


@once
async def test_refused_watches_leave_nothing_in_the_mailbox_of_a_waiting_actor(sim):
    class Pausing(Named):
        intensity = (0, 1, 60)

    node, ref = await board(sim, Pausing)
    await ref.cast(Named.mention, "crash")
    async with line_to("a", node) as line:
        await line.read(0.01)
        await line.send(Watch(1, "board", "lines"))
        assert [item.code for item in await line.read(0.01)] == ["down"]
        assert not node._runtime.local("board").mailbox.queue


@once
async def test_watchers_neither_delay_a_shutdown_nor_start_the_entity_again(sim):
    class Slow(Named):
        async def terminate(self, reason):
            await trio.sleep(0.7)

    # Without a store the activation stays, with the value.
    node = await sim.start("a", entities=[Plain], actors={"slow": Slow})
    async with client_of(sim, "a") as client:
        ref = client.entity(Plain, "k")
        async with ref.subscribe(Plain.lines, who="ann"):
            began, kind = sim.now, node._runtime.local("cart/k").kind
            await sim.stop("a")
            assert sim.now - began < 1.5
            assert kind.started == 1


@Promise("watchers-are-listed")
@both
@once
async def test_names_come_and_go_and_wake_the_entity(sim, cls):
    node, ref = await board(sim, cls)
    async with (
        client_of(sim, "a") as client,
        ref.subscribe(cls.present) as present,
        ref.subscribe(cls.lines, who="ann"),
        AsyncExitStack() as stack,
    ):
        assert await seen(present) == [[], [["ann"], []]]
        for who in ("ann", "bob"):
            remote = client.entity(cls, "k").subscribe(cls.lines, who=who)
            await stack.enter_async_context(remote)
        assert await seen(present, 13) == [[["bob"], []]]
        assert node._runtime.feeds.watches("cart/k") == {"lines": 2, "present": 1}
        assert counts(node).active == 0
        sim.partition(["web"])
        assert await seen(present, 10) == [["ann"], [[], ["bob"]]]


@Promise("watchers-are-listed")
@pytest.mark.parametrize("cause", ["store", "room"])
@once
async def test_a_name_that_comes_while_the_entity_cannot_start_is_told_later(
    sim, monkeypatch, cause
):
    told = []

    class Room(Durable, kind="cart"):
        def handle_info(self, message):
            told.extend(message.came)

    node, ref = await board(sim, Room, config=Config(store_timeout=0.5))
    await ref.call(Room.say, "one")
    async with line_to("a", node) as line:
        await line.send(Watch(1, "cart/k", "lines"))
        await line.read(15)
        assert counts(node).active == 0
        with monkeypatch.context() as patch:
            if cause == "store":
                sim.store(STORE).down()
            else:
                patch.setattr(FeedHost, "wake", Mock(side_effect=MailboxFull("full")))
            await line.send(Who(1, ["ann"], []))
            await trio.sleep(0.7)
            sim.store(STORE).up()
        assert Failed not in kinds(await line.read(5))
        assert told == ["ann"]


class Guard(Middleware):
    def __init__(self):
        self.messages = []

    def incoming(self, message):
        self.messages.append(message)
        if message.metadata.get("token") != "good":
            raise Rejected("who are you?")


@once
async def test_middleware_sees_each_watch_and_a_refused_one_gets_nothing(sim):
    guard = Guard()
    node, _ = await board(sim, Plain, middleware=[guard])
    async with client_of(sim, "a") as client, line_to("a", client) as line:
        await line.send(Watch(1, "cart/k", "lines"), Who(1, ["eve"], []))
        assert await line.read() == [
            Failed(1, "rejected", ["rejected", ["who are you?"]])
        ]
        assert counts(node).started == 0
        await line.send(Watch(2, "cart/k", "lines", "", 0, {"token": "good"}))
        [snapshot] = await line.read()
        await line.send(Watch(3, "cart/k", "lines", snapshot.epoch, 0))
        await line.send(Watch(2, "cart/k", "lines"))
        assert kinds(await line.read()) == [Failed, Failed]
    assert {
        (m.kind, m.actor, m.event, m.peer, m.role, m.type, m.is_known)
        for m in guard.messages
    } == {("watch", "cart/k", "lines", client.name, "client", Plain, True)}
    assert len(guard.messages) == 4


@Promise("snapshot-after-gap")
@once
async def test_a_process_that_does_not_read_slows_nobody_and_gets_a_snapshot(sim):
    node, ref = await board(sim, Named, config=Config(feed_events=8))
    other = await neighbour(sim, node, config=Config(stream_bytes=1000))
    lines = [f"{n:0100}" for n in range(60)]
    async with line_to("a", other) as slow, ref.subscribe(Named.lines) as updates:
        await slow.send(Watch(1, "board", "lines"))
        await slow.read()
        assert await seen(updates) == [[]]
        for line in lines:
            await ref.call(Named.say, line)
            assert await seen(updates, 0.001) == [line]
        *early, snapshot = await slow.read()
        got = [value for item in early for value in slow.values(item)]
        assert got == lines[: len(got)] != lines
        assert (snapshot.number, slow.values(snapshot)) == (60, lines)


@Promise("snapshot-after-gap")
@Promise("feed-events-in-order")
@once
async def test_a_position_gives_the_past_while_the_host_has_it(sim):
    node, ref = await board(sim, Named, config=Config(feed_events=3, feed_age=4))
    async with line_to("a", node) as line:

        async def answer(epoch, number):
            await line.send(Watch(7, "board", "lines", epoch, number))
            [item] = await line.read(0.01)
            await line.send(Unwatch(7))
            return item

        epoch = (await answer("", 0)).epoch
        await ref.call(Named.say, *"abcd")  # while nobody watches
        await trio.sleep(0.01)
        past = await answer(epoch, 1)
        assert (type(past), past.first, line.values(past)) == (Past, 2, [*"bcd"])
        assert await answer(epoch, 4) == Past(7, epoch, 5, [])
        for position in [(epoch, 0), (epoch, 5), (epoch, -1), ("other", 4)]:
            assert type(await answer(*position)) is FeedSnapshot
        await trio.sleep(3)
        assert type(await answer(epoch, 3)) is Past
        await trio.sleep(2)
        assert type(await answer(epoch, 3)) is FeedSnapshot
        await trio.sleep(5)
        feeds = node._runtime.feeds
        assert (feeds.sources, feeds.budget.used) == ({}, 0)


@Promise("feed-events-in-order")
@once
async def test_the_answer_to_a_repeated_watch_leaves_no_gap(sim):
    node, ref = await board(sim, Named, config=Config(feed_events=3))
    other = await neighbour(sim, node, config=Config(stream_bytes=100))
    async with line_to("a", other) as line:
        await line.send(Watch(1, "board", "lines"))
        [first] = await line.read()

        async def repeat(further, position):
            for said in ["x" * 200, "y" * 200, *further]:  # the stream is full
                await ref.call(Named.say, said)
                await trio.sleep(0.01)
            await line.send(Watch(1, "board", "lines", *position))
            await trio.sleep(0.1)
            return await line.read()

        *events, snapshot = await repeat("ab", ("", 0))
        assert [v for item in events for v in line.values(item)][2:] == ["a", "b"]
        assert snapshot.number == 4
        assert Past not in kinds(await repeat("cdefg", (first.epoch, 10)))


@once
async def test_what_exceeds_the_watchers_max_message_ends_only_that_watch(sim):
    node, ref = await board(sim, Named)
    other = await neighbour(sim, node, config=Config(max_message=8192))
    async with line_to("a", other) as line:
        await line.send(Watch(1, "board", "lines"), Watch(2, "board", "present"))
        [first, _] = await line.read()
        await ref.call(Named.say, *["x" * 3000] * 5)
        events = await line.read()
        assert kinds(events) == [FeedEvents] * 3
        assert [item.first for item in events] == [1, 3, 5]
        await ref.call(Named.say, "y" * 9000)
        await line.send(Watch(3, "board", "lines", first.epoch, 0))
        found = await line.read()
        assert [(type(item), item.id) for item in found] == [(Failed, 1), (Failed, 3)]
        assert "raise max_message" in found[0].details[1]
        assert node._runtime.feeds.watches("board") == {"present": 1}


@once
async def test_requests_past_the_limits_are_refused_and_garbage_is_ignored(
    sim, monkeypatch
):
    monkeypatch.setattr("clusterkit.feeds.subscriber_connection.MAX_WATCHES", 3)
    monkeypatch.setattr("clusterkit.feeds.subscriber_connection.MAX_NAMES", 2)
    node, _ = await board(sim, Named)
    async with line_to("a", node) as line:
        for garbage in [
            7,
            b"bytes",
            [7, [], ["watch"], ["who", 1, [2], []], ["new", 1]],
        ]:
            await line.stream.send(garbage)
        await line.send(Unwatch(9), *(Watch(n, "board", "lines") for n in range(4)))
        found = {item.id: item for item in await line.read()}
        assert kinds(found[n] for n in range(4)) == [FeedSnapshot] * 3 + [Failed]
        assert "can watch 3 feeds" in found[3].details[0]
        await line.send(
            Who(0, ["a", "b", "c"], []),
            Who(1, ["x" * 257], []),
            Watch(2, "board", "present"),
        )
        assert [item.details[0][:26] for item in await line.read()] == [
            "a process can give 2 names",
            "who has more than 256 char",
            "the watch 2 is for another",
        ]
        with pytest.raises(Rejected, match="does not read the refusals"):  # noqa: PT012
            await line.send(*(Watch(n, "board", "lines") for n in range(8)))
            await line.read()
    assert node._runtime.feeds.watches("board") == {}
