"""The queue of found addresses: order, rate limit and bounds."""

from __future__ import annotations

from random import Random

import pytest

from clusterkit.cluster.joining.candidates import (
    AGAIN_BURST,
    AGAIN_RATE,
    MAX_FOUND,
    Candidates,
)
from clusterkit.names import Address, NodeInfo


@pytest.fixture
def candidates():
    return Candidates(Random(0))


def add(candidates, number, now=0.0):
    """Add addresses that are due at once."""
    added = [candidates.add(Address("h", i + 1), "list", now) for i in range(number)]
    for candidate in added:
        candidates.try_at(candidate, now)
    return added


def fail(candidates, now):
    """Take all candidates that are due, and report a failure for each."""
    done = []
    while (candidate := candidates.next(now)) is not None:
        candidates.put_off(candidate, now)
        done.append(candidate)
    return done


def test_new_addresses_are_due_at_once_and_in_order(candidates):
    added = add(candidates, 500)
    assert fail(candidates, 0.0)[:500] == added


def test_a_few_failed_addresses_are_retried_after_their_pause(candidates):
    add(candidates, 5)
    fail(candidates, 0.0)
    times = 0
    while candidates.next_due() < 1.0:
        times += len(fail(candidates, candidates.next_due()))
    assert times > 5 * 4  # the pauses are at most 20, 40, 80, 160, 320 ms


def test_retries_of_many_addresses_are_limited_per_second(candidates):
    add(candidates, 5_000)
    now, again = 0.0, -5_000  # first attempts are not limited
    while now < 20.0:
        again += len(fail(candidates, now))
        due = candidates.next_due()
        assert due > now
        now = due
    assert AGAIN_RATE * 19 < again <= AGAIN_RATE * 20 + AGAIN_BURST + 1


def test_a_node_that_announces_itself_comes_before_retries(candidates):
    add(candidates, 5_000)
    fail(candidates, 0.0)
    while candidates.next(1.0) is not None:
        pass
    node = NodeInfo("foo", "10.0.0.2", 7022)
    candidate = candidates.add(node, "beacons", 1.0)
    candidate.heard = True
    candidate.backoff.tries = 3
    candidates.try_at(candidate, 1.0)
    assert candidates.next_due() == 1.0
    assert candidates.next(1.0) is candidate


def test_the_queues_are_bounded(candidates):
    for i in range(3 * MAX_FOUND):
        candidate = candidates.add(NodeInfo(f"n{i}", "h", 1), "list", 0.0)
        candidates.try_at(candidate, 0.0)
    assert len(candidates) == MAX_FOUND
    assert candidates.dropped == 2 * MAX_FOUND
    assert len(candidates._fresh) <= 2 * MAX_FOUND


def test_a_new_address_replaces_one_that_never_answered(candidates):
    first, second, *_ = add(candidates, MAX_FOUND)
    first.answered = True
    candidates.add(Address("i", 1), "list", 0.0)
    assert candidates.get(first.address) is first
    assert candidates.get(second.address) is None
