"""Durable entities keep their promises through random schedules of faults."""

import pytest

from tests.marks import some_long

from . import workshop_world
from .bank_world import Schedule, play

EACH = 10
"""Schedules for each seed. The odd ones have their accounts on asyncio."""


@pytest.mark.long_cases
@pytest.mark.parametrize("number", some_long(range(EACH), *range(2, EACH)))
def test_the_bank_keeps_its_promises_through_random_faults(sim_seed, number):
    audit, story = play(Schedule.draw(sim_seed * EACH + number))
    assert not audit.violations, story
    assert any(operation.answers for operation in audit.operations), story


@pytest.mark.long_cases
@pytest.mark.parametrize("number", some_long(range(EACH), *range(4, EACH)))
def test_slow_work_runs_once_and_gets_done_through_random_faults(sim_seed, number):
    schedule = workshop_world.Schedule.draw(sim_seed * EACH + number)
    violations, counts, story = workshop_world.play(schedule)
    assert not violations, story
    assert counts["runs"], story
