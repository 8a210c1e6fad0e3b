"""When a lease ends, when a start stops counting, and when a limit is due; to the microsecond."""

from math import inf

import pytest

from clusterkit.store.limits.rows import Numbers
from clusterkit.store.limits.transaction import (
    due_within,
    erase_waits,
    until_next_start,
)
from tests.promises import Promise
from tests.store.limits.queues import INSTANT, SECOND, done, queue_of, request, steps


def due(queue, within=1000):
    return due_within(within, queue.transaction)


def use(queue, after=0):
    [held] = queue.send(queue.new(), after=after)
    queue.send(done(held))


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize("action", ["ask", "renew"])
def test_a_lease_lasts_15_seconds_from_its_renewal(action):
    with queue_of(Numbers(1)) as queue:
        [held] = queue.send(queue.new())
        assert (due(queue), due(queue, 15)) == ({"api": 15}, {})
        queue.send(request(action, held), after=4)
        assert queue.rows() == [held._replace(expires=queue.now + 15 * SECOND)]
        assert (queue.send(after=11), due(queue)) == ([], {"api": 4})
        assert queue.send(after=4 - INSTANT) == []
        [offer] = queue.send(after=INSTANT)
        assert offer == held._replace(
            holder=0, owner=0, state="offered", expires=queue.now + 15 * SECOND
        )


def test_the_leases_are_checked_at_most_twice_a_second():
    with queue_of(Numbers(2)) as queue:
        queue.send(queue.new())
        queue.send(queue.new(), after=INSTANT)
        assert steps(queue.send(after=15 - INSTANT)) == [1]
        assert due(queue) == {"api": 0.5}
        assert queue.send(after=0.5 - INSTANT) == []
        assert steps(queue.send(after=INSTANT)) == [2]


def test_a_lease_is_void_if_the_clock_has_gone_back_by_more_than_its_length():
    with queue_of(Numbers(1)) as queue:
        queue.send(queue.new())
        queue.now -= 15 * SECOND
        assert due(queue) == {"api": 0}
        assert (queue.send(), due(queue)) == ([], {"api": 15})
        assert steps(queue.send(after=-INSTANT)) == [1]


@Promise("limit-caps-all-hosts")
def test_a_renewal_beats_the_end_of_its_lease_in_one_transaction():
    with queue_of(Numbers(2)) as queue:
        first, _ = queue.send(queue.new(), queue.new())
        assert steps(queue.send(request("renew", first), after=15)) == [2]
        assert [wait.state for wait in queue.rows()] == ["held", "offered"]


@Promise("limit-caps-all-hosts")
def test_a_rate_is_due_for_the_next_waiting_step_and_then_to_drop_its_row():
    with queue_of(Numbers(rate=3, span=10 * SECOND)) as queue:
        for _ in range(3):
            use(queue, after=1)
        assert due(queue) == {"api": 10.000001}
        assert until_next_start(queue.transaction) == inf
        assert queue.send(queue.new()) == []
        assert due(queue) == {"api": 8.000001}
        assert until_next_start(queue.transaction) == 8.000001
        assert queue.send(after=8) == []
        [held] = queue.send(after=INSTANT)
        assert until_next_start(queue.transaction) == 0
        queue.send(done(held))
        queue.send(after=10)
        assert due(queue) == {"api": INSTANT}
        queue.send(after=INSTANT)
        assert due(queue) is None
        assert queue.is_empty()


def test_a_step_that_waits_for_another_cap_does_not_make_the_rate_due():
    with queue_of(Numbers(1, rate=4, span=10 * SECOND)) as queue:
        use(queue)
        use(queue, after=1)
        assert steps(queue.send(queue.new(), queue.new())) == [3]
        assert due(queue) == {"api": 10.000001}


@Promise("limit-caps-all-hosts")
def test_starts_within_a_hundredth_of_the_span_count_from_the_last():
    with queue_of(Numbers(rate=5, span=100 * SECOND - 1)) as queue:
        for pause in (0, 1 - INSTANT, INSTANT, 0.25, 0.25):
            use(queue, after=pause)
        queue.send(*(queue.new() for _ in range(5)))
        assert queue.send(after=99.5 - 2 * INSTANT) == []
        assert steps(queue.send(after=INSTANT)) == [6, 7]
        assert queue.send(after=0.5) == []
        assert steps(queue.send(after=INSTANT)) == [8, 9, 10]


@Promise("limit-caps-all-hosts")
def test_a_start_on_a_clock_that_went_back_makes_no_other_start_older():
    with queue_of(Numbers(rate=3, span=10 * SECOND)) as queue:
        queue.steady_for = 0
        for pause in (0, 5, -3):
            use(queue, after=pause)
        queue.send(*(queue.new() for _ in range(3)))
        queue.steady_for = inf
        assert steps(queue.send(after=13)) == [4]
        assert steps(queue.send(after=INSTANT)) == [5, 6]


@Promise("limit-caps-all-hosts")
@pytest.mark.parametrize(
    ("span", "probation", "pause"), [(0.25, 0.25, 0.25), (5, 5, 0.5), (60, 20, 0.5)]
)
def test_a_clock_that_has_jumped_forgets_starts_only_after_a_probation(
    span, probation, pause
):
    with queue_of(Numbers(rate=1, span=round(span * SECOND))) as queue:
        use(queue)
        queue.steady_for = probation * SECOND - 1
        assert queue.send(queue.new(), after=3600) == []
        assert due(queue) == {"api": pause}
        queue.steady_for += 1
        assert steps(queue.send()) == [2]


@Promise("limit-caps-all-hosts")
def test_a_try_counts_once_against_the_rate_and_only_if_it_has_started():
    with queue_of(Numbers(rate=2, span=10 * SECOND)) as queue:
        used, unused = queue.send(*(queue.new() for _ in range(4)))
        renewal = request("renew", used, has_started=True)
        assert queue.send(renewal, renewal, done(used), request("renew", unused)) == []
        assert steps(queue.send(request("leave", unused))) == [3]


@Promise("limit-caps-all-hosts")
def test_the_slot_of_an_erased_entity_counts_against_the_rate():
    with queue_of(Numbers(rate=1, span=10 * SECOND)) as queue:
        queue.send(queue.new(), queue.new())
        erase_waits("job", "1", queue.transaction)
        assert queue.send(after=10) == []
        assert steps(queue.send(after=INSTANT)) == [2]
