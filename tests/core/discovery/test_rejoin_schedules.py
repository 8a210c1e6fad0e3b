"""Nodes find each other again after random restarts, moves, removals and faults."""

from __future__ import annotations

import pytest

from tests.marks import schedule_seeds

from .rejoin_run import play, report
from .rejoin_schedule import SOURCES, Schedule, Step

EACH = 2
"""Schedules for each seed and source."""


@pytest.mark.parametrize("source", SOURCES)
def test_nodes_find_each_other_again_after_random_faults(sim_seed, source):
    for seed in schedule_seeds(sim_seed, EACH):
        schedule = Schedule.draw(seed, source)
        faults, story = play(schedule)
        assert not faults, report(schedule, faults, story)


@pytest.mark.parametrize("seed", [5_039, 27_768_587])
def test_a_removal_may_be_void_if_its_remover_is_removed_too(seed):
    schedule = Schedule.draw(seed, "named")
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)


@pytest.mark.parametrize("source", ["seeds", "named", "nameless"])
@pytest.mark.parametrize("first", ["remove", "remove_down", "leave"])
def test_a_node_that_has_come_back_stays_out_after_the_next_removal(source, first):
    kinds = first, "restart", "remove"
    steps = tuple(Step(15.0, kind, "c", "a", 5.0) for kind in kinds)
    schedule = Schedule(0, source, "abc", "abc", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
    assert story[-1].endswith("a:ab b:ab c:c")


@pytest.mark.parametrize("removals", [("cb", "ac"), ("ac", "cb")], ids=" ".join)
def test_seeds_may_bring_back_a_removed_node_that_has_removed_a_member(removals):
    """That takes a race when the partition heals. The remedy is another removal."""
    steps = (
        Step(0.0, "partition", "c", "c", 0.0),
        *(Step(15.0, "remove", name, by, 0.0) for name, by in removals),
        Step(15.0, "heal", "c", "c", 0.0),
        Step(60.0, "remove", "c", "b", 0.0),
    )
    for seed in range(100):
        schedule = Schedule(seed, "seeds", "abc", "", steps)
        faults, story = play(schedule)
        assert not faults, report(schedule, faults, story)
        assert story[-1].endswith("a:ab b:ab c:c")
        if story[-3].endswith("c:abc"):  # c was a member again at the last removal
            return
    pytest.fail("c was never back")


@pytest.mark.parametrize(
    ("disks", "rings"),
    [("", "a:ab b:ab c:c d:d"), ("ab", "a:a b:b c:c d:d")],
    ids=["no state files", "state files"],
)
def test_a_ring_that_all_left_at_once_regains_only_nodes_that_forgot_it(disks, rings):
    """Nobody confirms the leave of c, so c goes on offering a list that has a and b."""
    steps = (
        Step(0.0, "leave", "d", "", 0.0),
        Step(3.0, "leave_together", "", "", 0.0),
        Step(0.3, "kill", "a", "", 0.0),
        Step(0.3, "kill", "b", "", 0.0),
        Step(3.0, "leave_together", "", "", 0.0),
    )
    schedule = Schedule(0, "named", "abcd", disks, steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
    assert story[-1].endswith(rings)


def test_two_nodes_that_have_moved_need_not_find_each_other_without_a_source():
    steps = [("crash", "a"), ("hang", "b"), ("move", "a")]
    steps = tuple(Step(3.0, kind, name, "", 0.0) for kind, name in steps)
    schedule = Schedule(0, "files", "ab", "ab", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)


def test_a_removed_node_need_not_find_members_that_have_moved_without_a_source():
    steps = Step(15.0, "remove_down", "a", "b", 0.5), Step(0.0, "hang", "b", "a", 5.0)
    schedule = Schedule(19200000, "files", "ab", "ab", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
    assert story[-1].endswith("a:ab b:b")


def test_a_former_process_stays_if_no_running_member_has_known_its_successor():
    steps = (
        Step(3.0, "partition", "d", "a", 0.0),
        Step(3.0, "hang", "d", "a", 0.5),
        Step(0.0, "partition", "b", "c", 0.0),
        Step(3.0, "hang", "b", "a", 5.0),
        Step(15.0, "hang", "c", "d", 20.0),
    )
    schedule = Schedule(16740781, "seeds", "abcd", "d", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
    assert story[-2].endswith("the new process of d is refused, and is stopped")


def test_a_former_process_on_the_other_side_of_a_partition_may_go_on():
    steps = (
        Step(0.0, "partition", "c", "a", 0.0),
        Step(3.0, "hang", "c", "a", 5.0),
        Step(3.0, "crash", "b", "a", 0.0),
        Step(0.0, "kill", "c", "a", 0.0),
        Step(0.0, "heal", "c", "a", 0.0),
    )
    schedule = Schedule(0, "seeds", "abc", "", steps)
    faults, story = play(schedule)
    assert not faults, report(schedule, faults, story)
