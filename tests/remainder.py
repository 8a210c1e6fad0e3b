"""Lets the full run leave out what a quick run of the same code has passed.

Each run lists the tests that pass in pytest's cache. `--except-passed FILE` takes such a
list. A test that was skipped or not collected is not in it, so it runs. So does each test of
a file whose tests may be larger in the full run.
"""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path

import pytest

GROWS = re.compile(
    r"hypothesis|few_seeds|(marks|nodes) import (\([^)]*|.*)\b(FULL|LONG|ROUNDS)\b"
)
"""Finds what makes a test larger. `structure/test_variables.py` keeps it complete."""


class Passed:
    """Collects the names of the tests that pass."""

    def __init__(self):
        self.names = []

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            self.names.append(report.nodeid)

    def pytest_sessionfinish(self, session):
        session.config.cache.set("clusterkit/passed", self.names)


def pytest_addoption(parser):
    parser.getgroup("clusterkit").addoption(
        "--except-passed", type=Path, help="a list from bin/test-readme"
    )


def pytest_configure(config):
    is_worker = hasattr(config, "workerinput")
    if config.pluginmanager.has_plugin("cacheprovider") and not is_worker:
        config.pluginmanager.register(Passed())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if file := config.getoption("except_passed"):
        passed = set(json.loads(file.read_text()))
        done = {i for i in items if i.nodeid in passed and not _may_grow(i.path)}
        config.hook.pytest_deselected(items=list(done))
        items[:] = [item for item in items if item not in done]


@cache
def _may_grow(path):
    return bool(GROWS.search(path.read_text("utf-8")))
