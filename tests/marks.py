"""Says whether this is a long or a full run, and gives tests their seeds and stores.

`selection.py` decides which cases each run has.
`SIMULATED_SEEDS=0-99` gives the tests under `few_seeds` more seeds.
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


also_pooled = pytest.mark.parametrize(
    "store_url", ["sqlite", "postgres", "pgbouncer"], indirect=True
)
"""Runs a test with `store_url` behind PgBouncer too."""
