"""Runs each test that takes `sim_seed` once for each seed: by default only for 0."""

import os
import re
import time

import pytest


def pytest_addoption(parser):
    add = parser.getgroup("clusterkit").addoption
    seeds = int(os.environ.get("CLUSTERKIT_TEST_SEEDS", "1"))
    add("--seeds", type=int, default=seeds, help="per simulation test")
    add("--first-seed", type=int, default=0, help="the first of them")
    add("--stop-at", type=float, help="skip the tests that begin after this Unix time")


def pytest_generate_tests(metafunc):
    if "sim_seed" in metafunc.fixturenames:
        mark = pytest.mark.seeded
        cases = [pytest.param(n, id=f"seed={n}", marks=mark) for n in _seeds(metafunc)]
        metafunc.parametrize("sim_seed", cases)


def _seeds(metafunc):
    """Return those of the options, and those that the command line names, as `TEST[seed=7]`."""
    config = metafunc.config
    first = config.getoption("first_seed")
    pattern = rf"{re.escape(metafunc.definition.nodeid)}\[(?:.*-)?seed=(\d+)"
    named = map(int, re.findall(pattern, "\n".join(config.args)))
    return sorted({*range(first, first + config.getoption("seeds")), *named})


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    if (end := item.config.getoption("stop_at")) and time.time() > end:
        pytest.skip("the time is over")
