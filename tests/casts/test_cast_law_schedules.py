"""Random programs keep the law of casts. `judge.py` has the promises."""

from __future__ import annotations

import pytest

from tests.casts.draw import draw
from tests.casts.world import breaches_of, report
from tests.marks import some_long

PROGRAMS = 10
"""For each seed of the test run."""


@pytest.mark.parametrize("number", some_long(range(PROGRAMS), *range(1, PROGRAMS)))
@pytest.mark.parametrize("keep", [False, True], ids=["plain", "keep"])
def test_ordinary_programs_keep_the_law_of_casts(keep, number, sim_seed):
    program = draw(PROGRAMS * sim_seed + number, keep=keep)
    assert not breaches_of(program), report(program)
