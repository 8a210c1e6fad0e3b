"""Drawn saga programs keep their laws, and the check notices each rule that is switched off."""

from dataclasses import replace
from functools import partial

import pytest

from tests.core.casts.comparison import released
from tests.marks import schedule_seeds
from tests.promises import STRICT, Promise, judge
from tests.releases import LATEST

from . import fanout_rules, mistakes, order_rules, rules, step_rules, stop_rules
from .audit import violations
from .cleanup_laws import CLEANUP_LAWS
from .comparison import Comparison
from .each_laws import EACH_LAWS
from .laws import LAWS
from .ledger import LEDGER_LAWS, is_order
from .orders import THEMES, draw_orders, theme_of
from .programs import Fault, Node, Program
from .promised import PROMISES
from .stop_laws import STOP_LAWS
from .storm_laws import STORM_LAWS
from .storms import Storms
from .undo_laws import UNDO_LAWS
from .world import play

SEEDS = 2 if STRICT else 12
"""How many programs a seed of the test stands for. `bin/explore` plays more."""

RULES = rules.RULES | step_rules.RULES | stop_rules.RULES | fanout_rules.RULES


def check(comparison, seed, module="comparison"):
    program, failures = comparison.check(seed)
    mode = "" if STRICT else "CLUSTERKIT_TEST_ONLY_PROMISES=1 "
    options = f"{seed} 1 --only {comparison.family} --shrink"
    command = f"{mode}python -m tests.durable.drawn.{module} {options}"
    judge(failures, PROMISES, f"{program.text()}\n\nto see its journal: {command}")


@pytest.mark.parametrize("number", [7, 8])
def test_a_drawn_program_keeps_the_laws(number):
    check(Comparison(play), number)


@pytest.mark.parametrize("loop", ["trio", "asyncio"])
def test_a_replay_waits_as_long_for_a_loser_that_has_finished(loop):
    """The deadline passes during the wait. The crash drops the commit of the hook."""
    race = Node(3, "race", (Node(4, "step", seconds=1, final=True), Node(5, "until")))
    root = Node(1, "child", (Node(2, "timeout", (race,), seconds=1),), kind="undo")
    for seed in range(4):
        program = Program(seed, (root,), (Fault("crash", "hook"),), loop, latency=0.002)
        assert not violations(play(program))


@Promise("branch-cleans-up")
@pytest.mark.parametrize("loop", ["trio", "asyncio"])
def test_a_failure_waits_for_all_items_of_a_siblings_cleanup(loop):
    step = Node(6, "step", seconds=1)
    release = Node(5, "each", (step,), items=4, window=2, is_exit=True)
    branches = Node(3, "cleanup", (Node(7, "step"), release)), fanout_rules.REFUSAL
    root = Node(1, "child", (Node(2, "group", branches),))
    journal = play(Program(0, (root,), loop=loop))
    assert journal.all("returned", "1.body.2.3.exit.5.item3")
    assert not violations(journal)


def released_by(form, style=""):
    """Return a block whose cleanup has the step 12, and then the branches of 13."""
    steps = Node(14, "step", seconds=1), Node(15, "step")
    wide = Node(13, form, steps, items=3, window=2, is_exit=True)
    parts = Node(11, "step", seconds=1), Node(12, "step", seconds=1, is_exit=True), wide
    return Node(10, "cleanup", parts, style=style)


@Promise("branch-cleans-up")
@pytest.mark.parametrize("form", ["group", "each"])
def test_the_handler_of_a_cancelled_branch_may_start_branches_on_trio(form):
    branches = released_by(form, "except"), fanout_rules.REFUSAL
    journal = play(step_rules.saga(Node(2, "group", branches)))
    assert journal.all("returned", "1.body.2.10.exit.12")
    assert not violations(journal)


@Promise("cancel-runs-finally")
@pytest.mark.parametrize("seed", [0, 1])
@pytest.mark.parametrize("form", ["gather", "each"])
def test_a_cleanup_that_a_cancel_meets_may_start_branches_later(form, seed):
    cancel = Fault("cancel", "acted", "12")
    journal = play(step_rules.saga(released_by(form), fault=cancel, seed=seed))
    assert journal.all("returned", "1.body.10.exit")
    assert not violations(journal)


@Promise("cancel-runs-finally")
def test_a_cancel_before_its_commit_loses_no_cleanup_of_a_loser():
    exits = Node(9, "step", is_exit=True), Node(11, "sleep", is_exit=True)
    parts = Node(5, "cleanup", (Node(8, "step"), *exits)), Node(4, "step")
    options = {"seed": 65, "loop": "trio", "latency": 0.002, "parks": False}
    cancel = Fault("tasks cancel", "returned", "9")
    program = step_rules.saga(Node(2, "beside", parts), fault=cancel, **options)
    journal = play(replace(program, restarts=True))
    assert journal.all("returned", "1.body.2.5.exit")
    assert not violations(journal)


def test_a_cancel_leaves_no_row_of_an_item_that_is_just_ending():
    item = Node(12, "cleanup", (Node(13, "sleep"),))
    root = Node(1, "child", (fanout_rules.each(item),), kind="undo")
    cancel = Fault("cancel", "forgotten", "2.item0")
    assert not violations(
        play(Program(1095, (root,), (cancel,), "asyncio", latency=0.02))
    )


def play_tail_after_branches(cancel):
    """Play a saga whose step 9 follows a final step that has run beside another branch."""
    branches = Node(3, "step", final=True), Node(4, "sleep", seconds=1)
    parts = Node(2, "group", branches), Node(9, "step", seconds=1)
    return play(Program(0, (Node(1, "child", parts, kind="undo"),), (cancel,)))


def test_a_cancel_may_end_a_stuck_tail_before_it_is_listed():
    journal = play_tail_after_branches(Fault("cancel", "cut", "9"))
    assert journal.hooks("1") == [("cancelled", "done")]
    assert not journal.all("stopped")
    assert not violations(journal)


def test_a_cancel_excuses_no_tail_that_was_not_stuck(monkeypatch):
    stop_rules.refuse_no_tail_that("other branches")(monkeypatch)
    journal = play_tail_after_branches(Fault("cancel", "began", "9"))
    assert [violation.law for violation in violations(journal)] == ["tails_finish"]


@pytest.mark.parametrize("seed", [247807780, 247807808, 247807836, 247807843, 7073])
def test_a_cancel_may_wait_while_a_saga_comes_to_an_unclear_step(seed):
    check(Comparison(play, family="mistakes"), seed)


@pytest.mark.parametrize("half", [0, 1])
def test_drawn_programs_keep_the_laws(sim_seed, half):
    for seed in schedule_seeds(2 * sim_seed + half, SEEDS):
        check(Comparison(play), seed)


def test_drawn_orders_keep_the_laws(sim_seed):
    for seed in schedule_seeds(sim_seed, len(THEMES) * (1 if STRICT else 4)):
        check(Comparison(play, family="orders"), seed)


def test_drawn_mistakes_keep_the_laws(sim_seed):
    for seed in schedule_seeds(sim_seed, len(mistakes.THEMES) * (1 if STRICT else 4)):
        check(Comparison(play, family="mistakes"), seed)


def test_drawn_fanouts_keep_the_laws(sim_seed):
    for seed in schedule_seeds(sim_seed, 6 if STRICT else 24):
        check(Comparison(play, family="fanouts"), seed)


def test_the_ledger_judges_each_drawn_order():
    for seed in range(20):
        assert theme_of(seed) == "trees" or all(map(is_order, draw_orders(seed).roots))


@pytest.mark.parametrize("number", [2, 3])
def test_drawn_programs_keep_the_laws_in_storms(sim_seed, number):
    check(Storms(), 2 * sim_seed + number, "storms")


def test_drawn_fanouts_keep_the_laws_in_storms(sim_seed):
    for seed in schedule_seeds(sim_seed + 1, 2 if STRICT else 4):
        check(Storms("fanouts"), seed, "storms")


def test_programs_do_no_worse_than_on_the_latest_release():
    with released(LATEST) as release:
        for family, seed in ("trees", 3), ("orders", 20):
            comparison = Comparison(play, partial(release.run, play), family)
            check(comparison, seed)
            assert all(costs["tries"] for costs in comparison.sums)


def test_the_comparison_notices_a_further_commit():
    def play_with_more(program):
        root = replace(program.roots[0], parts=(Node(2, "step"), Node(3, "update")))
        return play(replace(program, roots=(root,)))

    program = Program(0, (Node(1, "child", (Node(2, "step"),)),))
    failures = Comparison(play_with_more, play).judge(program, play_with_more(program))
    assert [failure.law for failure in failures] == ["commits"]


def test_each_law_has_its_promises():
    laws = LAWS + UNDO_LAWS + LEDGER_LAWS + STOP_LAWS + STORM_LAWS
    laws += CLEANUP_LAWS + EACH_LAWS
    assert {law.__name__ for law in laws} <= PROMISES.keys()


def test_each_rule_can_be_switched_off():
    for rule in (RULES | order_rules.RULES).values():
        with pytest.MonkeyPatch.context() as patch:
            rule.switch_off(patch)


@pytest.mark.parametrize("name", RULES)
def test_a_law_breaks_without_the_rule(name):
    rule = RULES[name]
    assert rule.is_missed(rule.seed), "its module tells how to find a new seed"


@pytest.mark.parametrize("name", order_rules.RULES)
def test_a_law_breaks_without_the_rule_of_orders(name):
    rule = order_rules.RULES[name]
    assert rule.is_missed(rule.seed), "its module tells how to find a new seed"
