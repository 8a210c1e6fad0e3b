"""The mailbox: its marks, wake-ups, and the messages that may be dropped."""

from __future__ import annotations

from math import inf
from types import SimpleNamespace

import pytest
import trio
from hypothesis import given, strategies as st

from clusterkit.runtime.process.mailbox import Mailbox, abandoned
from clusterkit.wire import messages as m


def item(name="x", size=0):
    return [m.CAST, "actor", name, [], None], None, size, inf


def call_item(origin, number, *, waits=True):
    record = [m.CALL, "actor", "x", [], None, number, 0]
    if waits:
        origin.open_calls[number] = record
    return record, origin, 0, inf


@pytest.fixture
def origin():
    return SimpleNamespace(open_calls={})


def filled(mailbox, count, size=0):
    for _ in range(count):
        mailbox.put(item(size=size))
    return mailbox


def state(mailbox):
    return mailbox.half_empty, mailbox.full, mailbox.overfull


@pytest.mark.parametrize(
    ("count", "expected"),
    [
        (0, (True, False, False)),
        (4, (True, False, False)),
        (5, (False, False, False)),
        (8, (False, True, False)),
        (15, (False, True, False)),
        (16, (False, True, True)),
    ],
)
def test_the_marks_count_messages(count, expected):
    assert state(filled(Mailbox(8, 1000), count)) == expected


@pytest.mark.parametrize(
    ("size", "expected"),
    [
        (50, (True, False, False)),
        (51, (False, False, False)),
        (100, (False, True, False)),
        (200, (False, True, True)),
    ],
)
def test_the_marks_count_bytes(size, expected):
    assert state(filled(Mailbox(8, 100), 1, size)) == expected


def test_messages_can_be_queued_before_the_actor_runs():
    mailbox = filled(Mailbox(8, 100), 3)
    assert len(mailbox.queue) == 3


async def test_a_message_wakes_a_parked_actor():
    mailbox, seen = Mailbox(8, 100), []

    async def actor():
        await mailbox.park(trio.lowlevel.current_task())
        seen.extend(mailbox.queue)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(actor)
        await trio.testing.wait_all_tasks_blocked()
        mailbox.put(item("one"))
        mailbox.put(item("two"))
    assert [record[2] for record, *_ in seen] == ["one", "two"]


async def test_wake_wakes_a_parked_actor():
    mailbox = Mailbox(8, 100)

    async def actor():
        await mailbox.park(trio.lowlevel.current_task())
        assert not mailbox.queue

    async with trio.open_nursery() as nursery:
        nursery.start_soon(actor)
        await trio.testing.wait_all_tasks_blocked()
        mailbox.wake()
        mailbox.wake()


async def test_messages_can_be_queued_after_the_actor_was_cancelled():
    mailbox = Mailbox(8, 100)
    with trio.move_on_after(0):
        await mailbox.park(trio.lowlevel.current_task())
    mailbox.put(item("late"))
    assert len(mailbox.queue) == 1


async def test_a_paused_actor_keeps_its_messages_while_it_is_parked():
    mailbox = filled(Mailbox(8, 100), 2)
    with trio.move_on_after(0):
        await mailbox.park(trio.lowlevel.current_task())
    assert len(mailbox.queue) == 2
    mailbox.put(item())
    assert len(mailbox.queue) == 3


def test_waking_a_running_actor_keeps_the_queue():
    mailbox = filled(Mailbox(8, 100), 1)
    queue = mailbox.queue
    queue.clear()
    mailbox.wake()
    mailbox.put(item())
    assert mailbox.queue is queue


def test_clear_counts_casts_and_abandoned_calls(origin):
    mailbox = filled(Mailbox(8, 100), 3, size=10)
    mailbox.put(call_item(origin, 1))
    mailbox.put(call_item(origin, 2, waits=False))
    assert mailbox.clear() == (3, 1)
    assert (len(mailbox.queue), mailbox.bytes) == (0, 0)
    mailbox.put(item())
    assert len(mailbox.queue) == 1


def test_removed_messages_make_room_but_running_handlers_still_count(origin):
    mailbox = Mailbox(2, 100)
    mailbox.begin_handler(10)
    mailbox.put(call_item(origin, 1))
    mailbox.put_internal([0, "timer"])
    assert mailbox.full
    assert len(mailbox.remove_all()) == 2
    assert not mailbox.full
    mailbox.put(call_item(origin, 2))
    assert mailbox.full
    mailbox.end_handler(10)
    assert not mailbox.full


def test_reset_keeps_calls_and_casts_but_no_internal_messages(origin):
    mailbox = Mailbox(2, 100)
    mailbox.put(call_item(origin, 1))
    mailbox.put_internal([0, "timer"])
    mailbox.reset()
    assert [record[m.CALL_ID] for record, *_ in mailbox.queue] == [1]
    assert not mailbox.full
    mailbox.put(call_item(origin, 2))
    assert mailbox.full


def test_clear_of_an_unused_mailbox_counts_nothing():
    assert Mailbox(8, 100).clear() == (0, 0)


def test_purge_removes_abandoned_calls(origin):
    mailbox = filled(Mailbox(8, 100), 1, size=10)
    for number in range(4):
        mailbox.put(call_item(origin, number, waits=number % 2 == 0))
    mailbox.purge()
    assert len(mailbox.queue) == 5  # `abandoned` is 0, so nothing is looked at
    mailbox.abandoned = 2
    mailbox.purge()
    assert [record[0] for record, *_ in mailbox.queue] == [m.CAST, m.CALL, m.CALL]
    assert mailbox.bytes == 10


def test_a_call_is_abandoned_if_its_number_is_used_again(origin):
    record, *_ = call_item(origin, 1)
    assert not abandoned(record, origin)
    call_item(origin, 1)
    assert abandoned(record, origin)


def test_release_returns_the_choked_peers_once():
    mailbox = Mailbox(8, 100)
    mailbox.chokes()["peer"] = mailbox.chokes()["other"] = None
    assert mailbox.waited_for
    assert mailbox.release() == ["peer", "other"]
    assert not mailbox.waited_for
    assert mailbox.release() == []


async def test_release_wakes_all_waiting_senders():
    mailbox = Mailbox(8, 100)
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(mailbox.wait_for_room)
        await trio.testing.wait_all_tasks_blocked()
        assert mailbox.waited_for
        assert mailbox.release() == []


def test_internal_messages_do_not_count():
    mailbox = filled(Mailbox(8, 100), 7)
    for _ in range(100):
        mailbox.put_internal([0, "a timer"])
    assert state(mailbox) == (False, False, False)
    assert state(filled(mailbox, 1)) == (False, True, False)
    assert state(filled(mailbox, 8)) == (False, True, True)
    mailbox.clear()
    assert state(filled(mailbox, 8)) == (False, True, False)


def test_running_handlers_count():
    mailbox = Mailbox(8, 100)
    for _ in range(8):
        mailbox.begin_handler(10)
    assert state(mailbox) == (False, True, False)
    for _ in range(4):
        mailbox.end_handler(10)
    assert state(mailbox) == (True, False, False)
    filled(mailbox, 12)
    assert state(mailbox) == (False, True, True)


def test_purge_does_not_change_the_count_of_running_handlers(origin):
    mailbox = Mailbox(8, 100)
    mailbox.begin_handler(60)
    gone = call_item(origin, 1, waits=False)
    mailbox.put((*gone[:2], 30, inf))
    mailbox.abandoned = 1
    mailbox.purge()
    assert mailbox.bytes == 60


def names(mailbox):
    return [record[m.EVENT] for record, *_ in mailbox.queue]


def test_drop_oldest_cast_removes_casts_in_order(origin):
    mailbox = Mailbox(8, 100)
    mailbox.put(call_item(origin, 1))
    for name in "abc":
        mailbox.put(item(name, size=10))
    dropped = [mailbox.drop_oldest_cast()[0][m.EVENT] for _ in "ab"]
    assert dropped == ["a", "b"]
    assert (names(mailbox), mailbox.bytes) == (["x", "c"], 10)


def test_drop_oldest_cast_without_casts_removes_nothing(origin):
    mailbox = Mailbox(8, 100)
    assert mailbox.drop_oldest_cast() is None
    mailbox.put(call_item(origin, 1))
    mailbox.put_internal([0, "info"])
    assert mailbox.drop_oldest_cast() is None
    assert len(mailbox.queue) == 2


@given(
    st.lists(st.sampled_from(["call", "cast", "take", "drop", "purge"]), max_size=60)
)
def test_drop_oldest_cast_after_any_steps_removes_the_oldest(steps):
    origin = SimpleNamespace(open_calls={})
    mailbox = Mailbox(1000, 1000)
    for number, step in enumerate(steps):
        if step == "call":
            mailbox.put(call_item(origin, number))
        elif step == "cast":
            mailbox.put(item(str(number)))
        elif step == "take" and mailbox.queue:
            mailbox.queue.popleft()
        elif step == "purge":
            if origin.open_calls:
                origin.open_calls.popitem()
                mailbox.abandoned += 1
            mailbox.purge()
        elif step == "drop":
            casts = [i for i in mailbox.queue if i[0][m.KIND] == m.CAST]
            expected = [i for i in mailbox.queue if i not in casts[:1]]
            dropped = mailbox.drop_oldest_cast()
            assert dropped is (casts[0] if casts else None)
            assert list(mailbox.queue) == expected


def test_dropping_casts_does_not_search_all_calls_each_time(origin):
    """Otherwise each cast to a mailbox full of calls would look at all of them."""
    mailbox, looks = Mailbox(8, 100), []

    class Seen(list):
        def __getitem__(self, index):
            looks.append(1)
            return super().__getitem__(index)

    for number in range(1000):
        record, *rest = call_item(origin, number)
        mailbox.put((Seen(record), *rest))
    for _ in range(1000):
        mailbox.put(item())
        mailbox.queue.popleft()
        mailbox.put(call_item(origin, 1))
        mailbox.drop_oldest_cast()
    assert len(looks) <= 1000


def test_release_resets_the_position_of_the_oldest_cast(origin):
    mailbox = Mailbox(8, 100)
    mailbox.put(call_item(origin, 1))
    mailbox.drop_oldest_cast()
    assert mailbox.waited_for
    mailbox.queue.clear()
    mailbox.release()
    assert mailbox._ahead is None
