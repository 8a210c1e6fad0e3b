"""`@feed` on a class, the items of its stream, and the laws of its buffers."""

from __future__ import annotations

from random import Random

import pytest

from clusterkit import GenServer, feed
from clusterkit.actors.feeds import feeds_of
from clusterkit.core.event_buffer import OVERHEAD, SWEEPS, BufferBudget, EventBuffer
from clusterkit.errors import ConfigError
from clusterkit.wire import feeds as items


async def waits(self): ...
def yields(self):
    yield


def filtered(self, user): ...
def _private(self): ...
def name(self): ...


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (waits, "needs a plain def"),
        (yields, "needs a plain def"),
        ("events", "needs a plain def"),
        (staticmethod(filtered), "needs a plain def"),
        (filtered, "must take only self"),
        (_private, "cannot have the name '_private'"),
        (name, "cannot have the name 'name'"),
    ],
)
def test_what_cannot_be_a_feed_is_refused(function, text):
    with pytest.raises(ConfigError, match=text):
        feed(function)


def test_feeds_are_inherited_renamed_and_overridden():
    class Base(GenServer):
        @feed
        def one(self):
            return 1

        @feed
        def two(self):
            return 2

    class Heir(Base):
        again = Base.one
        two = None

    assert {n: f.name for n, f in feeds_of(Heir).items()} == {
        "one": "one",
        "again": "again",
    }
    assert Heir().again() == 1


def test_items_keep_their_form_and_may_get_further_fields():
    to_host = {
        ("watch", 1, "chat/a", "events", "e", 2): items.Watch(
            1, "chat/a", "events", "e", 2
        ),
        ("unwatch", 1): items.Unwatch(1),
    }
    for sent, item in to_host.items():
        assert items.read_to_host([*sent]) == items.read_to_host([*sent, 0, 0]) == item
    assert items.read_to_host(["who", 1, ["a"], [], 0]) == items.Who(1, ["a"], [])
    for sent in [
        ["snapshot", 1, "e", 2, b"x"],
        ["events", 1, "e", 3, [b"x"]],
        ["past", 1, "e", 3, []],
        ["moved", 1, "b"],
        ["failed", 1, "rejected", ["rejected", []], {"a": 1}],
    ]:
        assert items.as_list(items.read_to_watcher([*sent, "later"])) == sent
        assert items.read_to_watcher([sent[0], "1", *sent[2:]]) is None
    assert items.read_to_watcher(["events", 1, "e", 3, ["text"]]) is None


@pytest.mark.parametrize("seed", range(3))
def test_buffers_keep_their_latest_events_within_all_limits(seed):
    rng, budget = Random(seed), BufferBudget(events=20, size=2000, total=5000)
    buffers = [EventBuffer(budget) for _ in range(6)]
    added = {buffer: [] for buffer in buffers}  # size and sweep of each event
    sweeps = 0
    for _ in range(600):
        if rng.random() < 0.03:
            sweeps += 1
            budget.sweep()
        [buffer] = rng.choices(buffers, [50, 20, 5, 2, 1, 1])
        added[buffer].append((rng.choice([0, 0, 10, 300, 2500]), sweeps))
        buffer.append(len(added[buffer]), added[buffer][-1][0])
        for each in buffers:
            kept = added[each][each.dropped :]
            numbers = [*range(each.dropped + 1, len(added[each]) + 1)]
            assert each.between(each.dropped, each.last) == numbers
            assert each.size == sum(size + OVERHEAD for size, _ in kept)
            assert len(each) <= 20
            assert each.size <= 2000 or len(each) == 1
            assert all(sweeps - born <= SWEEPS for _, born in kept)
        assert budget.used == sum(each.size for each in buffers) <= 5000
        assert {*budget.buffers} == {each for each in buffers if len(each)}


def test_a_busy_feed_does_not_push_out_the_events_of_a_quiet_one():
    budget = BufferBudget(events=10_000, size=100_000, total=10_000)
    quiet, busy = EventBuffer(budget), EventBuffer(budget)
    quiet.append("rare", 10)
    for n in range(1000):
        busy.append(n, 100)
    assert quiet.between(0, 1) == ["rare"]
    assert len(busy) > 20
