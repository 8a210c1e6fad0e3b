"""`in_process` recovers from drawn trouble; `pool_world.py` has the laws."""

from random import Random

import pytest

from tests.fronts.processes.pool_world import Plan, judge, judge_seed
from tests.promises import Promise

HARD = {
    "a burst": Plan(1, 0.5, 5, 0.2, 0.5, "burst", 7, "equal"),
    "a call just misses a new child": Plan(4, 4.5, 5, 1, 0.1, "cold start", 5, "equal"),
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
