"""Rumours: one message at a time to each neighbour, and each update once."""

from __future__ import annotations

import itertools
from random import Random

import pytest
import trio
import trio.testing

from clusterkit.cluster.gossip.rumours import FIRST_PAUSE, LAST_PAUSE, Rumours
from clusterkit.errors import NodeDown
from tests.promises import Promise


class Tasks:
    """Stands for `Background`."""

    def __init__(self, nursery):
        self.spawn = nursery.start_soon


@pytest.fixture
async def tasks(nursery):
    return Tasks(nursery)


async def test_updates_during_a_message_go_into_the_next(tasks, autojump_clock):
    sent = []

    async def send(peer, names):
        sent.append((peer, names))
        await trio.sleep(1)
        return {}

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"x": 1})
    rumours.add("a", {"x": 2, "y": 3})
    await trio.sleep(0.5)
    assert sent == [("a", {"x": 1, "y": 3})]
    for n in range(10):
        rumours.add("a", {f"z{n}": n})
    rumours.add("b", {"x": 9})
    await trio.sleep(5)
    assert sent[1] == ("b", {"x": 9})
    assert sent[2:] == [("a", {f"z{n}": n for n in range(10)})]


async def test_the_pause_grows_while_updates_keep_coming(tasks, autojump_clock):
    times = []

    async def send(peer, names):
        times.append(trio.current_time())
        return {"x": 1}

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"x": 1})
    await trio.sleep(10)
    pauses = [b - a for a, b in itertools.pairwise(times)]
    assert pauses[0] < LAST_PAUSE / 4
    assert max(pauses) <= LAST_PAUSE
    assert min(pauses[5:]) >= LAST_PAUSE / 2


@pytest.mark.parametrize("error", [NodeDown("gone"), ValueError("nonsense")])
async def test_updates_that_cannot_be_sent_are_dropped_and_counted(
    tasks, autojump_clock, error
):
    fails = [True]
    sent = []

    async def send(peer, names):
        if fails.pop() if fails else False:
            raise error
        sent.append(names)
        return {}

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"x": 1})
    await trio.sleep(1)
    assert rumours.failed == 1
    rumours.add("a", {"y": 2})
    await trio.sleep(1)
    assert sent == [{"y": 2}]


async def test_wait_sent_returns_when_all_neighbours_have_the_update(
    tasks, autojump_clock
):
    reached = []

    async def send(peer, names):
        await trio.sleep({"a": 1, "b": 3}[peer])
        reached.append(peer)
        return {}

    rumours = Rumours(tasks, Random(1), send)
    await rumours.wait_sent("x", bool)
    rumours.add("a", {"x": 1})
    rumours.add("b", {"x": 1})
    await rumours.wait_sent("x", bool)
    assert reached == ["a", "b"]


async def test_wait_sent_returns_when_enough_of_a_long_update_was_sent(
    tasks, autojump_clock
):
    sent_at = []

    async def send(peer, names):
        sent_at.append(trio.current_time())
        return {"x": len(sent_at)}  # there is always more to send

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"x": 0})
    await rumours.wait_sent("x", lambda known: known >= 20)
    assert len(sent_at) == 20
    assert sent_at[-1] - sent_at[0] <= 19 * FIRST_PAUSE  # with the shortest pauses


async def test_wait_sent_returns_though_other_updates_keep_coming(
    tasks, autojump_clock
):
    sent = []

    async def send(peer, names):
        await trio.sleep(1)
        sent.append(names)
        return {"other": len(sent)}

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"other": 0})
    await trio.sleep(0.5)  # the message under way does not have the next update
    rumours.add("a", {"x": 1})
    with trio.fail_after(5):
        await rumours.wait_sent("x", bool)
    assert sent == [{"other": 0}, {"x": 1, "other": 1}]


async def test_wait_sent_returns_when_a_neighbour_cannot_be_reached(
    tasks, autojump_clock
):
    async def send(peer, names):
        await trio.sleep(1)
        raise NodeDown("gone")

    rumours = Rumours(tasks, Random(1), send)
    rumours.add("a", {"x": 1})
    await trio.sleep(0.5)
    rumours.add("a", {"y": 1})  # dropped with the other
    with trio.fail_after(5):
        await rumours.wait_sent("y", bool)
    assert rumours.failed == 1


@Promise("simulator-repeats-seed")
async def test_a_caller_waits_for_the_neighbours_in_a_fixed_order(
    tasks, autojump_clock
):
    """In the order of a set, how often the caller wakes would depend on `PYTHONHASHSEED`."""
    peers = [f"n{number}" for number in range(12)]

    async def send(peer, names):
        await trio.sleep(peers.index(peer))
        return {}

    class Wakes(trio.abc.Instrument):
        def before_task_step(self, task):
            if task is caller:
                wakes.append(int(trio.current_time() - began))

    rumours, wakes = Rumours(tasks, Random(1), send), []
    caller = trio.lowlevel.current_task()
    for peer in peers:
        rumours.add(peer, {"x": 1})
    trio.lowlevel.add_instrument(Wakes())
    began = trio.current_time()
    await rumours.wait_sent("x", bool)
    assert wakes == [*range(len(peers))]
