"""Sagas keep their promises through random faults, and the audit notices a missing rule."""

from dataclasses import replace

import pytest

from tests.marks import some_full, some_long
from tests.promises import STRICT, judge

from .promised import SAGAS
from .saga_rules import RULES
from .saga_world import Schedule, play

SEEDS = 40
"""Seeds in which the audit has to miss a rule. Mostly the first will do."""

NAMES = list(RULES)


@pytest.mark.long
@pytest.mark.parametrize("number", some_long([2, 3], 3))
def test_sagas_keep_their_promises_through_random_faults(sim_seed, number):
    schedule = replace(Schedule.draw(sim_seed * 2 + number), sagas=3, seconds=20)
    violations, counts, story = play(schedule)
    judge(violations, SAGAS, story)
    if STRICT:
        assert counts["steps"], story


@pytest.mark.long
@pytest.mark.parametrize("name", some_full(NAMES, *NAMES[1:]))
def test_a_promise_breaks_without_the_rule(name):
    assert any(RULES[name].is_missed(seed) for seed in range(SEEDS))


def test_each_rule_can_be_switched_off():
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)


@pytest.mark.full
@pytest.mark.parametrize("name", RULES)
def test_no_promise_breaks_with_the_rule(name, sim_seed):
    violations, story = RULES[name].play_intact(sim_seed)
    assert not violations, story
