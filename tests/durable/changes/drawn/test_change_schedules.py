"""Drawn pairs of releases that `entity check` passes do no harm; `law.py` plays more of them."""

import pytest

from tests.durable.changes.drawn.law import judge
from tests.durable.changes.drawn.pairs import STYLES, TUPLES, draw_pair, with_generics
from tests.durable.changes.drawn.world import HOSTS, SEPARATE, play
from tests.marks import FULL, schedule_seeds

PAIRS = 8 if FULL else 2

FOUND = {
    "a narrower bound": 2,
    "a log's version": 9,
    "a field that a task's argument gains": 37,
    "a state's field that becomes optional": 49,
    "the reordered enum of a log": 70,
    "a field that a forbidding model gains": 79,
    "a state's version in an answer": 87,
}
"""0.6.0 passes these pairs, and their deploys fail."""


def check(seed, styles=STYLES):
    _, breaches = judge(draw_pair(seed, styles))
    flag = " --tuples" * (styles == TUPLES)
    assert not breaches, f"python -m tests.durable.changes.drawn.law {seed} 1{flag}"


@pytest.mark.parametrize("seed", FOUND.values(), ids=list(FOUND))
def test_a_pair_that_has_found_a_fault(seed):
    check(seed)


@pytest.mark.parametrize("number", range(PAIRS))
def test_a_drawn_change_that_the_check_passes_does_no_harm(number, sim_seed):
    check(schedule_seeds(sim_seed, PAIRS)[number])


@pytest.mark.parametrize("seed", [124, 62], ids=["from attrs", "to a named tuple"])
def test_a_class_that_changes_its_form_in_messages(seed):
    check(seed, TUPLES)


@pytest.mark.parametrize("number", range(PAIRS // 2))
def test_a_drawn_change_of_named_tuples_and_attrs_classes(number, sim_seed):
    check(schedule_seeds(sim_seed, PAIRS // 2)[number], TUPLES)


@pytest.mark.parametrize("number", range(PAIRS // 2))
def test_a_drawn_change_inside_generic_types(number, sim_seed):
    seed = schedule_seeds(sim_seed, PAIRS // 2)[number]
    _, breaches = judge(with_generics(draw_pair(seed)))
    command = f"python -m tests.durable.changes.drawn.law {seed} 1 --generics"
    assert not breaches, command


def test_a_deploy_against_the_advice_fails():
    outcome = play(draw_pair(87), SEPARATE, forced_order=HOSTS)
    assert any("NewerState" in text for text in outcome.faults)
