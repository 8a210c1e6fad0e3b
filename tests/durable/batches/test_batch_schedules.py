"""Batches keep their promises through random faults, and the audit notices a missing rule."""

import pytest

from tests.durable.promised import BATCHES
from tests.promises import judge

from .rules import RULES
from .world import Schedule, play

NAMES = list(RULES)

SEEDS = 20
"""Seeds in which the audit has to miss a rule. Mostly the first will do."""


@pytest.mark.parametrize("number", [1, 2, 3, 4, 5])
def test_batches_keep_their_promises_through_random_faults(sim_seed, number):
    violations, _, story = play(Schedule.draw(sim_seed * 5 + number))
    judge(violations, BATCHES, story)


@pytest.mark.timeout(600)  # it may play all those seeds
@pytest.mark.parametrize("name", NAMES)
def test_the_promises_hold_only_with_the_rule(name):
    violations, story = RULES[name].play_intact(0)
    assert not violations, story
    assert any(RULES[name].is_missed(seed) for seed in range(SEEDS))


def test_each_rule_can_be_switched_off():
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)
