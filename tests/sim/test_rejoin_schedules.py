"""Nodes find each other again after random restarts, moves, removals and faults."""

from __future__ import annotations

import pytest

from tests.marks import some_long

from .rejoin_run import play, report
from .rejoin_schedule import SOURCES, Schedule

EACH = 2
"""Schedules for each seed and source."""


@pytest.mark.full_cases
@pytest.mark.long_cases
@pytest.mark.parametrize("source", some_long(SOURCES, "seeds", "files"))
def test_nodes_find_each_other_again_after_random_faults(sim_seed, source):
    for seed in range(sim_seed * EACH, (sim_seed + 1) * EACH):
        schedule = Schedule.draw(seed, source)
        faults, story = play(schedule)
        assert not faults, report(schedule, faults, story)


@pytest.mark.long
def test_a_removal_may_be_void_if_its_remover_is_removed_at_once():
    schedule = Schedule.draw(27_768_587, "named")
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
