"""The random programs notice the absence of each rule."""

from __future__ import annotations

import pytest

from tests.core.casts.rules import RULES
from tests.core.casts.world import breaches_of


@pytest.mark.long
@pytest.mark.parametrize("name", RULES)
def test_a_program_breaks_the_law_without_a_rule(name):
    rule = RULES[name]
    assert not breaches_of(rule.program(rule.seed))
    promises = {breach.promise for breach in rule.breaches(rule.seed)}
    assert promises, f"find another seed: python -m tests.core.casts.rules 300 {name}"
    assert "nodes_keep_running" not in promises, "the patch is out of date"
