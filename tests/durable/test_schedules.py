"""Durable entities keep their promises through random schedules of faults."""

from dataclasses import replace

import pytest

from tests.promises import STRICT, judge

from . import workshop_world
from .bank_world import Schedule, play
from .promised import BANK, WORKSHOPS

EACH = 5
"""Schedules for each seed. The odd ones have their accounts on asyncio."""


@pytest.mark.parametrize("number", range(EACH))
def test_the_bank_keeps_its_promises_through_random_faults(sim_seed, number):
    audit, story = play(Schedule.draw(sim_seed * EACH + number))
    judge(audit.violations, BANK, story)
    if STRICT:
        assert any(operation.answers for operation in audit.operations), story


@pytest.mark.parametrize("number", range(EACH))
def test_slow_work_runs_once_and_gets_done_through_random_faults(sim_seed, number):
    schedule = workshop_world.Schedule.draw(sim_seed * EACH + number)
    violations, counts, story = workshop_world.play(schedule)
    judge(violations, WORKSHOPS, story)
    if STRICT:
        assert counts["runs"], story


def test_the_audit_allows_the_pause_after_two_sides_collide_over_a_post():
    violations, _, story = workshop_world.play(workshop_world.Schedule.draw(138842977))
    assert not violations, story


def test_a_deploy_in_a_spike_uses_up_no_attempt():
    violations, _, story = workshop_world.play(workshop_world.Schedule.draw(17068041))
    assert not violations, story


def test_the_audit_knows_that_no_read_stores_the_init_of_a_deleted_key(sim_seed):
    mix = {"close": 3, "read": 3, "refuse": 1, "report": 1, "browse": 1}
    options = {"faults": ("crash",), "accounts": 6, "has_init": True, "seconds": 4}
    options["spike"] = None
    audit, story = play(replace(Schedule.draw(sim_seed), mix=mix, **options))
    judge(audit.violations, BANK, story)
