"""`ClockGuard` follows the store's time, and trusts a jump only after a while."""

from random import Random
from unittest.mock import Mock

import trio

from clusterkit.store.clock_guard import PROBATION, ClockGuard
from clusterkit.testing import simulated


def reading(sim, ahead=0):
    return round((sim.wall() + ahead) * 1e6)


@simulated(seeds=[0])
async def test_no_delay_of_a_request_or_an_answer_moves_a_right_estimate(sim):
    guard, rng = ClockGuard(Mock(wall_clock=sim.wall)), Random(0)
    for _ in range(30):
        asked_at = trio.current_time()
        await trio.sleep(rng.choice([0, 0.5, 3, 30]))
        answer = reading(sim)
        await trio.sleep(rng.choice([0, 0.5, 3, 30]))
        guard.see(answer, asked_at)
        assert guard.is_steady
        assert abs(guard.now() - reading(sim)) <= 2


@simulated(seeds=[0])
async def test_a_time_is_steady_once_it_is_back_or_has_lasted(sim):
    guard, steady = ClockGuard(Mock(wall_clock=sim.wall)), []
    for ahead in (9, 0, -9, -9, 9, 9, 9):
        guard.see(reading(sim, ahead), trio.current_time())
        await trio.sleep(PROBATION * 0.6)
        steady.append(guard.is_steady)
    assert steady == [False, True, False, False, False, False, True]
