"""No release loses less than the checkout. `losses.py` has the meant differences."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.core.casts.comparison import Comparison, program_of, released
from tests.core.casts.judge import FITTING_WORK, LAW
from tests.core.casts.versions import TOP, version
from tests.marks import schedule_seeds
from tests.promises import STRICT
from tests.releases import RELEASES

PROGRAMS = 8 if STRICT else 60
"""For each seed of the test run. `bin/explore` plays more, since its seeds are new."""


@pytest.mark.timeout(600)
def test_the_checkout_loses_no_more_than_the_releases(sim_seed):
    compare(schedule_seeds(sim_seed, PROGRAMS))


def test_programs_that_have_shown_a_regression_show_none():
    compare([14, 122, 328, 132_001_258, 142_001_471, 389_186_179])


def compare(seeds):
    with ExitStack() as stack:
        try:
            releases = [stack.enter_context(released(name)) for name in RELEASES]
        except LookupError as error:
            pytest.skip(str(error))
        comparison = Comparison(stack.enter_context(version("checkout", TOP)), releases)
        for seed in seeds:
            with FITTING_WORK:
                failures = comparison.add(program_of(seed))
                assert not failures, f"python -m tests.core.casts.comparison {seed} 1"
        with LAW:
            assert not comparison.grown(), comparison.sums()
