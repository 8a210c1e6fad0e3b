"""Stored work outlasts a bad release, and the audit notices a missing rule."""

import pytest

from tests.durable.promised import RELEASES
from tests.promises import judge

from .rules import RULES
from .world import Schedule, play

NAMES = list(RULES)

SEEDS = 8
"""Seeds in which the audit has to miss a rule. Mostly the first will do."""

INTACT_SEEDS = {"suspects run apart": 2}
"""That rule only usually saves a bystander: with about a third of all seeds, one gives up."""


@pytest.mark.timeout(600)
@pytest.mark.parametrize("number", [3, 4, 5], ids=["culprit", "kills", "bugs"])
def test_work_outlasts_a_bad_release(sim_seed, number):
    violations, _, story = play(Schedule.draw(sim_seed * 3 + number))
    judge(violations, RELEASES, story)


@pytest.mark.parametrize("name", NAMES)
def test_the_promises_hold_only_with_the_rule(name):
    violations, story = RULES[name].play_intact(INTACT_SEEDS.get(name, 0))
    assert not violations, story
    assert any(RULES[name].is_missed(seed) for seed in range(SEEDS))


def test_each_rule_can_be_switched_off():
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)
