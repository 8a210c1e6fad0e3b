"""What pauses and priorities cost, and how operators see a pause."""

from contextlib import closing

import pytest

from clusterkit.store.limits import rule, usage
from clusterkit.store.limits.pauses import PauseChange, change
from clusterkit.store.limits.rows import Numbers, SlotRequest, digest
from clusterkit.store.setup.migrations import QUEUES
from tests.store.limits.queues import (
    SECOND,
    Queue,
    done,
    in_memory,
    queue_of,
    request,
    steps,
    transaction_of,
)
from tests.store.nodes import node_with


def set_paused(queue, *keys, is_paused=True):
    QUEUES.apply(queue.transaction)
    changes = [PauseChange(queue.name, key, is_paused) for key in keys]
    return change(changes, queue.transaction)


@pytest.mark.parametrize(
    "numbers", [Numbers(2), Numbers(rate=2, span=SECOND), Numbers(per_key=1)]
)
def test_a_limit_without_pauses_needs_no_further_statement(numbers):
    def statements(*, is_migrated):
        with closing(in_memory()) as connection:
            queue, seen = Queue(transaction_of(connection), numbers), []
            if is_migrated:
                QUEUES.apply(queue.transaction)
            connection.set_trace_callback(seen.append)
            held = queue.send(*(queue.new(key) for key in "aabbcc"))
            while held:
                held = queue.send(*map(done, held)) or queue.send(after=2)
            assert not queue.rows()
            return len(seen)

    assert statements(is_migrated=True) == statements(is_migrated=False)


@pytest.mark.parametrize("backlog", ["paused", "urgent"])
def test_neither_a_step_nor_a_poll_reads_the_backlog(backlog):
    def cost(count):
        with closing(in_memory()) as connection:
            queue, ticks = Queue(transaction_of(connection), Numbers(1)), []
            keys, priority = [*map(str, range(count))], int(backlog == "urgent")
            set_paused(queue, "idle")
            [held] = queue.send(queue.new())
            queue.send(*(queue.new(key)._replace(priority=priority) for key in keys))
            if backlog == "paused":
                set_paused(queue, *keys)
            connection.set_progress_handler(lambda: ticks.append(1), 10)
            assert queue.send(done(held), queue.new("new"))
            assert usage.busiest(queue.transaction)
            return len(ticks)

    assert cost(2000) <= 1.2 * cost(20)


def test_a_paused_key_loses_the_turn_that_an_earlier_release_has_given_it():
    with queue_of(Numbers(1)) as queue:
        set_paused(queue, "a")
        [held] = queue.send(*map(queue.new, "abc"))
        queue.transaction.execute(
            "update ck_limit_line set turn = :turn where limit_key = 'a'",
            turn=queue.limit.hosts[""].head,
        )
        [held] = queue.send(done(held))
        assert (held.limit_key, queue.send(done(held))) == ("c", [])
        set_paused(queue, "a", is_paused=False)
        assert steps(queue.send()) == [1]


@pytest.mark.parametrize("stored", ["ann", digest("api", "ann")])
@pytest.mark.parametrize("given", ["ann", digest("api", "ann")])
def test_a_key_is_resumed_by_its_text_or_its_digest(stored, given):
    with queue_of(Numbers()) as queue:
        assert (set_paused(queue, "ann"), set_paused(queue, "ann")) == (True, False)
        assert queue.send(queue.new(stored)) == []
        [pause] = usage.details("api", "", 9, queue.transaction).pauses
        assert pause["limit_key"] == stored
        assert set_paused(queue, given, is_paused=False)
        assert steps(queue.send()) == [1]


@pytest.mark.parametrize("waits", [False, True])
def test_a_pause_by_digest_is_found_by_the_key(waits):
    def is_paused(key):
        return usage.figures("api", key, queue.transaction)[-1]

    ann, bob = digest("api", "ann"), digest("api", "bob")
    with queue_of(Numbers()) as queue:
        set_paused(queue, ann, bob)
        assert queue.send(*map(queue.new, [ann, bob] * waits)) == []
        assert (is_paused("ann"), is_paused("cy"), is_paused("")) == (
            True,
            False,
            False,
        )
        assert set_paused(queue, "ann", is_paused=False)
        assert (is_paused("ann"), is_paused(ann), is_paused(bob)) == (
            False,
            False,
            True,
        )
        assert steps(queue.send()) == [1] * waits


def test_only_steps_that_are_not_paused_can_stall():
    def stalled():
        queue.now += 5 * SECOND
        return usage.busiest(queue.transaction)[0]["stalled"]

    with queue_of(Numbers(1)) as queue:
        set_paused(queue, "a")
        queue.send(*map(queue.new, "ab"))
        assert stalled() == 0
        queue.send(queue.new("c"))
        assert stalled() > 0
        set_paused(queue, "")
        assert stalled() == 0


def test_metrics_have_a_short_paused_queue_and_a_stalled_one(monkeypatch):
    monkeypatch.setattr(usage, "LONGEST", 1)
    monkeypatch.setattr(usage, "SLOWEST", 1)
    with queue_of(Numbers(1)) as queue:
        for queue.name, length in (
            ("paused", 2),
            ("stalled", 2),
            ("other", 2),
            ("long", 5),
        ):
            queue.send(*(queue.new() for _ in range(length)), after=1)
            set_paused(queue, "", is_paused=queue.name == "paused")
        names = {limit["name"] for limit in usage.busiest(queue.transaction)}
    assert names == {"long", "paused", "stalled"}


@pytest.mark.parametrize("key", ["", "a"])
def test_a_backlog_gets_its_slots_as_its_steps_begin(monkeypatch, key):
    def begin(waits):
        return queue.send(*(request("renew", w, has_started=True) for w in waits))

    monkeypatch.setattr(rule, "RESUME_WINDOW", 3)
    with queue_of(Numbers()) as queue:
        set_paused(queue, key)
        queue.send(*(queue.new("a") for _ in range(7)))
        set_paused(queue, key, is_paused=False)
        assert steps(first := queue.send()) == [1, 2, 3]
        assert steps(second := begin(first[:2])) == [4, 5]
        assert steps(begin(first[2:] + second)) == [6, 7]
        assert len(queue.send(*(queue.new("a") for _ in range(9)))) == 9


def test_an_old_step_brings_no_cap_back_to_a_limit_without_numbers():
    with queue_of(Numbers(1)) as queue:
        [held] = queue.send(queue.new())
        queue.numbers = Numbers()
        assert queue.send(queue.new(), after=1)
        queue.send(request("renew", held, numbers=Numbers(1)), after=1)
        assert queue.limit.numbers == Numbers()


@pytest.mark.parametrize(("paused", "left"), [("", [1, 3]), ("a", [1]), ("b", [])])
async def test_a_stuck_step_stays_only_if_it_is_paused_and_has_no_offer(
    store_url, paused, left
):
    def play(transaction):
        queue = Queue(transaction, Numbers(1))
        asks = [queue.new(key) for key in "abc"]
        queue.send(*asks)
        [offer] = queue.send(*(request("park", ask) for ask in asks))
        assert (steps([offer]), offer.state) == ([2], "offered")
        set_paused(queue, paused)
        queue.send(*(SlotRequest("stuck", ask.waiter) for ask in asks))
        assert (steps(queue.rows()), queue.recounts) == (left, 0)

    async with node_with(store_url) as node:
        await node.store.database().transact(play)


async def test_a_missed_offer_goes_to_the_next_step_unless_it_is_outdated(store_url):
    def play(transaction):
        def miss(offer):
            return queue.send(request("missed", offer, offer=offer.expires), after=2)

        queue = Queue(transaction, Numbers(1))
        [held] = queue.send(queue.new(), queue.new())
        [first] = queue.send(request("park", held))
        [second] = queue.send(after=16)
        assert (steps([first, second]), miss(first)) == ([1, 1], [])
        assert steps(miss(second)) == [2]
        assert (steps(queue.rows()), queue.recounts) == ([2, 1], 0)

    async with node_with(store_url) as node:
        await node.store.database().transact(play)
