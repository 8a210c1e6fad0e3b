"""`in_process` recovers from drawn trouble; `pool_world.py` has the laws."""

from random import Random

import pytest

from clusterkit.processes.claim_queue import Claim, ClaimQueue
from tests.fronts.processes.pool_world import Plan, judge, judge_seed
from tests.promises import Promise

HARD = {
    "a burst": Plan(1, 0.5, 5, 0.2, 0.5, "burst", 7, "equal"),
    "a call just misses a new child": Plan(
        1, 4.8, 5, 1, 0.1, "hanging inputs", 60, "equal"
    ),
    "the queue fills at each start": Plan(2, 3, 1, 0.04, 0.7, "overload", 3, "equal"),
    "timeouts differ": Plan(2, 0.5, 1, 0.1, 0.7, "overload", 3, "any"),
    "a long overload": Plan(1, 0.1, 1, 0.1, 0.5, "overload", 40, "equal"),
}


@Promise("children-recover")
def test_drawn_trouble_ends(sim_seed):
    for seed in range(4 * sim_seed, 4 * sim_seed + 4):
        judge_seed(seed)


@Promise("children-recover")
@pytest.mark.parametrize("name", HARD)
def test_hard_trouble_ends(name):
    for seed in range(3):
        judge(HARD[name], Random(seed))


@Promise("children-recover")
def test_a_caller_that_has_outlasted_a_cancelled_one_keeps_its_place():
    queue, claims = ClaimQueue(), [Claim() for _ in range(5)]
    for arrival, claim in enumerate(claims):
        queue.add(claim, arrival)
    queue.turn_round(arrival=1.5, age=3.5, now=5)
    assert [claims.index(queue.pop(5)) for _ in claims] == [0, 1, 4, 3, 2]


def test_only_a_repeated_age_defers_calls_and_for_less_than_that_age():
    queue, (first, second) = ClaimQueue(), (Claim(), Claim())
    queue.note_answer(60)
    queue.add(first, 0.01)
    queue.add(second, 0.01)
    queue.turn_round(arrival=0, age=1, now=1)
    assert queue.pop(1) is first
    queue.turn_round(arrival=0, age=1.1, now=1.1)
    assert queue.pop(1.1) is None
    now = 1.1 + queue.deferral + 0.02
    queue.resume()
    assert now < 2
    assert queue.pop(now) is second
