"""The random programs notice the absence of each rule, and excuse no more than they must."""

from __future__ import annotations

import pytest

from tests.core.casts.arrival import had_arrived
from tests.core.casts.history import History
from tests.core.casts.judge import judge
from tests.core.casts.programs import CLIENT, Actor, Event, Program, Source
from tests.core.casts.rules import RULES
from tests.core.casts.simulated import play
from tests.core.casts.world import breaches_of


@pytest.mark.parametrize("name", RULES)
def test_a_program_breaks_the_law_without_a_rule(name):
    rule = RULES[name]
    assert not breaches_of(rule.program(rule.seed))
    promises = {breach.promise for breach in rule.breaches(rule.seed)}
    assert promises, f"find another seed: python -m tests.core.casts.rules 300 {name}"
    assert "nodes_keep_running" not in promises, "the patch is out of date"


@pytest.mark.parametrize(
    ("count", "local", "handled", "has_arrived"),
    [
        pytest.param(8, 20, 4, True, id="it_came_before_the_mailbox_was_full"),
        pytest.param(12, 0, 5, True, id="it_left_before_the_choke_came"),
        pytest.param(17, 20, 15, False, id="later_casts_keep_it_full"),
        pytest.param(17, 0, 10, False, id="it_is_not_yet_half_empty"),
        pytest.param(17, 0, 14, True, id="it_is_half_empty"),
    ],
)
def test_a_cast_counts_as_arrived_unless_its_sender_is_choked(
    count, local, handled, has_arrived
):
    actor = Actor("w", "a", mailbox=8, seconds=0.1, back="w")
    laps = min(local, 1)
    sources = Source(CLIENT, "w", count, laps=laps), Source("a", "w", local, at=0.15)
    config = (("window_records", 16),)
    history = History(play(Program(0, ("a",), (actor,), sources, config=config)))
    casts = [cast for cast in history.casts if cast.sender.name == "source0"]
    at = casts[handled].begun + 0.05
    assert at < casts[-1].begun
    assert had_arrived(history, casts[-1], at) == has_arrived


@pytest.mark.parametrize(
    ("via", "field", "value", "check"),
    [
        ("a", "reason", "mailbox_full", "handled_to_its_end"),
        ("a", "reason", "crash_loop", "handled_to_its_end"),
        ("a", "n", 1, "handled_to_its_end"),
        ("a", "to", "other", "handled_to_its_end"),
        ("b", "at", 3.0, "returns_are_needed"),
    ],
)
def test_the_judge_believes_no_report_without_a_cause(via, field, value, check):
    actors, sources = (Actor("w", "a", seconds=4),), (Source(via, "w", 8),)
    ledger = play(Program(0, ("a", "b"), actors, sources, (Event("restart", "a", 1),)))
    assert not judge(ledger)
    for report in ledger.reports:
        setattr(report, field, value)
    assert [breach.promise for breach in judge(ledger)] == [check]
