"""Hosts of one store keep their promises through random faults, and each rule is needed."""

import pytest

from tests.durable.promised import ROSTER
from tests.promises import judge

from . import starts
from .rules import RULES
from .schedule import Schedule
from .world import play

SEEDS = 8
"""Seeds in which the judge has to miss a rule. Mostly the first will do."""


@pytest.mark.parametrize("number", [0, 1, 2, 3])
def test_all_work_ends_and_healthy_hosts_keep_their_tasks(sim_seed, number):
    violations, _, story = play(Schedule.drawn(sim_seed * 4 + number))
    judge(violations, ROSTER, story)


@pytest.mark.parametrize("way", starts.WAYS)
@pytest.mark.parametrize("number", [0, 1, 2, 3])
def test_hosts_that_start_without_a_fault_act_as_one_cluster(sim_seed, number, way):
    violations, _, story = starts.play(starts.Plan.drawn(sim_seed * 4 + number), way)
    judge(violations, ROSTER, story)


@pytest.mark.parametrize("name", RULES)
def test_the_promises_hold_only_with_the_rule(name):
    violations, story = RULES[name].play_intact(0)
    assert not violations, story
    assert any(RULES[name].is_missed(seed) for seed in range(SEEDS))


def test_each_rule_can_be_switched_off():
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)
