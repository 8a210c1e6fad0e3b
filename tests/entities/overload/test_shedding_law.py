"""Under any overload an actor answers what it can, in order, and refuses truthfully."""

from __future__ import annotations

import random
from math import inf

import pytest
import trio

from clusterkit.testing import simulate

from .loads import FRONTS, TARGETS, Scene, answers_a_second, outcomes


async def play(sim, seed):
    rng = random.Random(seed)
    scene, front = Scene(TARGETS[seed % len(TARGETS)]), rng.choice(FRONTS)
    wait = rng.choice([1, 2, 5, 30])
    cost, load = wait / rng.uniform(12, 30), rng.uniform(1.5, 4)
    is_even, is_own_timeout = rng.random() < 0.6, rng.random() < 0.4
    timeout = wait * rng.uniform(1.1, 10) if is_own_timeout else wait

    def draw():
        return cost if is_even else cost * rng.uniform(0.2, 1.8)

    async with scene.running(sim, front) as worker:
        ref, patience = worker.within(timeout), wait if is_own_timeout else inf
        fitting = int(0.9 * wait / cost) // 3 * 3
        assert set(await scene.burst(ref, fitting, cost)) == {"answered"}

        length = 12 * wait
        how = {"seed": seed, "patience": patience}
        calls = await scene.offer(ref, load / cost, length, draw, **how)
        assert answers_a_second(calls, length / 2) * cost > 0.8
        assert outcomes(calls) & {"not run", "given up"}

        calls = await scene.offer(ref, 0.3 / cost, 3 * wait, draw, **how)
        assert outcomes(calls) == {"answered"}
        assert set(await scene.burst(ref, fitting, cost)) == {"answered"}
        await trio.sleep(timeout)
    scene.check()


@pytest.mark.parametrize("seed", range(12))
def test_goodput_holds_and_refusals_are_true(seed):
    simulate(lambda sim: play(sim, seed), seed=seed, limit=5000)
