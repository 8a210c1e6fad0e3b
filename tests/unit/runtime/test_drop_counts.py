"""`DropCounts`: counts at once, publishes events and log lines now and then."""

from __future__ import annotations

import logging

import trio

from clusterkit.events import Busy, Dropped
from clusterkit.runtime.drop_counts import MAX_KINDS, MAX_TEXT, DropCounts
from tests.promises import Promise
from tests.unit.nodes import virtual


class Bench:
    """A `DropCounts` with the events that it has published."""

    def __init__(self, nursery):
        self.published = []
        self.started = 0
        self.drop_counts = DropCounts("a", self.spawn, self.published.append, 1.0)
        self._nursery = nursery

    def spawn(self, task):
        self.started += 1
        self._nursery.start_soon(task)


def lines(caplog):
    return [r.getMessage() for r in caplog.records if r.name == "clusterkit.actors"]


@Promise("lost-cast-leaves-trace")
@virtual
async def test_many_messages_of_a_kind_make_one_event_with_their_number():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for _ in range(1000):
            bench.drop_counts.drop("mailbox_oldest", peer="b", actor="x")
            bench.drop_counts.refuse("outbox_full", peer="b", actor="x")
        assert bench.drop_counts.dropped == {"mailbox_oldest": 1000}
        assert bench.drop_counts.busy == {"outbox_full": 1000}
        await trio.sleep(0.99)
        assert bench.published == []
        await trio.sleep(0.02)
    assert bench.published == [
        Dropped("mailbox_oldest", "b", "x", 1000),
        Busy("outbox_full", "b", "x", 1000),
    ]
    assert bench.started == 1


@Promise("lost-cast-leaves-trace")
@virtual
async def test_each_message_is_published_once():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for n in (1, 2, 3):
            bench.drop_counts.drop("no_actor", peer="b", actor="x", n=n)
            await trio.sleep(5)
    assert [event.n for event in bench.published] == [1, 2, 3]


@virtual
async def test_a_count_of_zero_publishes_nothing():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        bench.drop_counts.drop("actor_ended", actor="x", n=0)
        await trio.sleep(2)
    assert (bench.published, bench.drop_counts.dropped) == ([], {})


@virtual
async def test_a_peer_that_invents_names_causes_a_bounded_number_of_events():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for i in range(MAX_KINDS + 50):
            bench.drop_counts.drop("no_actor", peer="b", actor=f"{i}")
        await trio.sleep(2)
    assert len(bench.published) == MAX_KINDS + 1
    assert bench.published[-1] == Dropped("no_actor", "", "", 50)
    assert sum(event.n for event in bench.published) == MAX_KINDS + 50


@virtual
async def test_a_name_that_is_too_long_is_cut():
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        bench.drop_counts.drop("no_actor", peer="b", actor="x" * 1_000_000)
        await trio.sleep(2)
    (event,) = bench.published
    assert len(event.actor) <= MAX_TEXT + 1


@virtual
async def test_the_log_has_at_most_one_line_in_ten_seconds_per_kind(caplog):
    caplog.set_level(logging.INFO)
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        for _ in range(25):
            bench.drop_counts.drop("mailbox_full", peer="b", actor="x")
            bench.drop_counts.drop("late_reply", peer="b")
            await trio.sleep(1.001)
    assert len(bench.published) == 50
    assert lines(caplog) == [
        "dropped reason=mailbox_full peer=b actor=x n=1",
        "dropped reason=late_reply peer=b n=1",
        "dropped reason=mailbox_full peer=b actor=x n=1 more=9",
        "dropped reason=late_reply peer=b n=1 more=9",
        "dropped reason=mailbox_full peer=b actor=x n=1 more=9",
        "dropped reason=late_reply peer=b n=1 more=9",
    ]
    levels = {r.levelname: r.getMessage().split()[1] for r in caplog.records}
    assert levels == {"WARNING": "reason=mailbox_full", "INFO": "reason=late_reply"}


@virtual
async def test_casts_with_a_log_line_of_their_own_are_not_logged_twice(caplog):
    async with trio.open_nursery() as nursery:
        bench = Bench(nursery)
        bench.drop_counts.drop("no_actor", peer="b", actor="x")
        bench.drop_counts.drop("no_handler", peer="b", actor="x")
        await trio.sleep(2)
    assert len(bench.published) == 2
    assert lines(caplog) == []
