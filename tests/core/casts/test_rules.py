"""The random programs notice the absence of each rule, and excuse no more than they must."""

from __future__ import annotations

import pytest

from tests.core.casts.history import History
from tests.core.casts.programs import CLIENT, Actor, Program, Source
from tests.core.casts.rules import RULES
from tests.core.casts.simulated import play
from tests.core.casts.world import breaches_of


@pytest.mark.long
@pytest.mark.parametrize("name", RULES)
def test_a_program_breaks_the_law_without_a_rule(name):
    rule = RULES[name]
    assert not breaches_of(rule.program(rule.seed))
    promises = {breach.promise for breach in rule.breaches(rule.seed)}
    assert promises, f"find another seed: python -m tests.core.casts.rules 300 {name}"
    assert "nodes_keep_running" not in promises, "the patch is out of date"


@pytest.mark.parametrize(("count", "has_arrived"), [(8, True), (20, False)])
def test_later_casts_keep_a_cast_out_only_if_the_mailbox_never_had_room(
    count, has_arrived
):
    actor = Actor("w", "a", mailbox=8, seconds=0.1, back="w")
    sources = Source(CLIENT, "w", count, laps=1), Source("a", "w", 20, at=0.15)
    config = (("window_records", 16),)
    history = History(play(Program(0, ("a",), (actor,), sources, config=config)))
    *_, last = (cast for cast in history.casts if cast.sender.name == "source0")
    at = last.accepted + 0.1 * (count - 4)
    assert at < last.begun
    assert history.had_arrived(last, at) == has_arrived
