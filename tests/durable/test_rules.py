"""An audit notices each rule that is switched off. So the random schedules test it."""

import pytest

from .rules import RULES, under_spike
from .spikes import Spike

SEEDS = 16
"""Seeds in which the audit has to miss a rule. Mostly the first will do."""

NAMES = list(RULES)


@pytest.mark.parametrize("name", NAMES)
def test_a_promise_breaks_without_the_rule(name):
    assert any(RULES[name].is_missed(seed) for seed in range(SEEDS))


def test_each_rule_can_be_switched_off():
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)


@pytest.mark.parametrize("name", RULES)
def test_no_promise_breaks_with_the_rule(name, sim_seed):
    violations, story = RULES[name].play_intact(sim_seed)
    assert not violations, story


def test_a_spike_that_can_outlast_a_commit_at_most_repeats_handlers(sim_seed):
    """A call whose commit has timed out runs again, perhaps after a later call.

    Each call still counts once, and the hosts recover.
    """
    violations, story = under_spike(None, "", Spike("many", 5, 5)).play(sim_seed)
    assert {one.promise for one in violations} <= {"reruns", "overtakes"}, story
