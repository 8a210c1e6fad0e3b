"""Tasks and feeds keep their promises through random schedules of faults."""

from dataclasses import replace

import pytest

from tests.promises import STRICT, judge

from .promised import ROOMS
from .room_world import Schedule, play

EACH = 12
"""Schedules for each seed: three of each class of entities. Every fifth is graceful."""


@pytest.mark.parametrize("number", range(EACH))
def test_rooms_keep_their_promises_through_random_faults(sim_seed, number):
    schedule = Schedule.draw(sim_seed * EACH + number)
    violations, counts, story = play(schedule)
    if not (violations or counts["events"] or counts["attempts"]):
        # The draw has left nothing to check, so add watchers and work.
        violations, counts, story = play(replace(schedule, tabs=4, rest=0, seconds=30))
    judge(violations, ROOMS, story)
    if STRICT:
        assert counts["events"] or counts["attempts"], story


def test_the_audit_expects_no_hook_of_a_job_that_has_crashed_and_is_not_durable():
    mix = {"begin": 6, "cancel": 1, "crash": 0.01}
    violations, _, story = play(Schedule(8, (), mix, rooms=1, tabs=0, attempts=0))
    judge(violations, ROOMS, story)
