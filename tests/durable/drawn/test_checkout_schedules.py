"""Drawn checkouts keep their laws, and each law notices a rule that is switched off."""

import pytest

from tests.marks import schedule_seeds
from tests.promises import STRICT, judge

from .checkouts.laws import PROMISES, violations
from .checkouts.plans import FORMS, VARIANTS, draw
from .checkouts.rules import RULES
from .checkouts.world import play

SEEDS = 1 if STRICT else 6
"""How many plans a case of the test stands for. `bin/explore` plays more."""


@pytest.mark.parametrize("half", [0, 1])
def test_drawn_checkouts_keep_the_laws(sim_seed, half):
    for seed in schedule_seeds(2 * sim_seed + half, SEEDS):
        plan, command = draw(seed), f"python -m tests.durable.drawn.checkouts {seed}"
        story = f"{plan.text()}\n\nto see its journal: {command}"
        judge(violations(play(plan)), PROMISES, story)


def test_each_form_is_drawn():
    orders = [order for seed in range(20) for order in draw(seed).orders]
    drawn = {(part.form, part.variant) for order in orders for part in order.walk()}
    usual = {(form, variant) for form in FORMS for variant in VARIANTS[form]}
    assert drawn == usual | {("ship", ""), ("pack", "keeps")}


def test_each_law_has_a_rule_that_can_be_switched_off():
    assert {rule.breaks for rule in RULES.values()} == PROMISES.keys()
    for rule in RULES.values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)


@pytest.mark.long
@pytest.mark.parametrize("name", RULES)
def test_a_law_breaks_without_the_rule(name):
    rule = RULES[name]
    assert rule.is_missed(rule.seed), "its module tells how to find a new seed"
