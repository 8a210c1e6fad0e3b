"""Which tests, cases and seeds belong only to the long run, or only to the full one.

The full run, which CI has, adds what repeats the long run in other ways.

`@pytest.mark.long_cases` keeps the first case of a parametrized test in the default
run, and makes the others long. `@pytest.mark.full_cases` likewise keeps the first long
case in the long run, and `@pytest.mark.release_cases` the first case in `.ci/run`.
`SIMULATED_SEEDS=0-99` gives the tests under `few_seeds`
more seeds.
"""

from __future__ import annotations

import os

import pytest

from clusterkit.settings.environment import EARLIER_TEST_VARIABLES, TEST_PREFIX
from clusterkit.testing import simulated

# The earlier name of a variable still works. `conftest.py` imports this before any test.
for _name, _text in list(os.environ.items()):
    if _earlier := EARLIER_TEST_VARIABLES.fullmatch(_name):
        os.environ.setdefault(TEST_PREFIX + _earlier[1], _text)

FULL = os.environ.get("CLUSTERKIT_TEST_FULL") == "1"
LONG = FULL or os.environ.get("CLUSTERKIT_TEST_LONG") == "1"

few_seeds = simulated(seeds=range(2 if FULL else 1))
"""For a test with fixed steps, in which a seed only changes delays and the order of tasks."""


def schedule_seeds(sim_seed, count):
    """Return `count` seeds that no other `sim_seed` has."""
    return range(sim_seed * count, (sim_seed + 1) * count)


def some_long(cases, *long):
    """Return the cases, those among `long` marked as long."""
    assert set(long) < set(cases), "name existing cases, and leave one unmarked"
    return [
        pytest.param(case, marks=pytest.mark.long) if case in long else case
        for case in cases
    ]


def some_full(cases, *full):
    """Return the cases, those among `full` only for the full run."""
    assert set(full) < set(cases), "name existing cases, and leave one unmarked"
    return [
        pytest.param(case, marks=pytest.mark.full) if case in full else case
        for case in cases
    ]


also_pooled = pytest.mark.parametrize(
    "store_url",
    some_long(["sqlite", "postgres", "pgbouncer"], "pgbouncer"),
    indirect=True,
)
"""Runs a test with `store_url` behind PgBouncer too."""
