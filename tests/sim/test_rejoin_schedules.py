"""Nodes find each other again after random restarts, moves, removals and faults."""

from __future__ import annotations

import pytest

from tests.marks import schedule_seeds, some_long

from .rejoin_run import play, report
from .rejoin_schedule import SOURCES, Schedule, Step
from .rejoin_world import PROMISES

EACH = 2
"""Schedules for each seed and source."""


def fixed(source):
    """Name a case so that `-k seed`, by which `bin/test-worlds` selects, leaves it out."""
    return source.replace("seeds", "earlier")


@pytest.mark.full
@pytest.mark.parametrize("source", SOURCES)
def test_nodes_find_each_other_again_after_random_faults(sim_seed, source):
    for seed in schedule_seeds(sim_seed, EACH):
        schedule = Schedule.draw(seed, source)
        faults, story = play(schedule)
        broken = [fault for fault in faults if fault.kind in PROMISES]
        assert not broken, report(schedule, broken, story)


@pytest.mark.full_cases
@pytest.mark.long
@pytest.mark.parametrize("source", SOURCES, ids=fixed)
def test_links_and_the_log_come_to_rest_after_random_faults(source):
    for seed in range(EACH):
        schedule = Schedule.draw(seed, source)
        faults, story = play(schedule)
        assert not faults, report(schedule, faults, story)


@pytest.mark.long
@pytest.mark.parametrize("seed", [5_039, 27_768_587])
def test_a_removal_may_be_void_if_its_remover_is_removed_too(seed):
    schedule = Schedule.draw(seed, "named")
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)


@pytest.mark.parametrize(
    "source", some_long(["seeds", "named", "nameless"], "named", "nameless"), ids=fixed
)
@pytest.mark.parametrize(
    "first", some_long(["remove", "remove_down", "leave"], "remove_down", "leave")
)
def test_a_node_that_has_come_back_stays_out_after_the_next_removal(source, first):
    kinds = first, "restart", "remove"
    steps = tuple(Step(15.0, kind, "c", "a", 5.0) for kind in kinds)
    schedule = Schedule(0, source, "abc", "abc", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
    assert story[-1].endswith("a:ab b:ab c:c")
