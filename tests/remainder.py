"""Lets the full run leave out what a quick run of the same code has passed.

Each run lists the tests that pass in pytest's cache. `--except-passed FILE` takes such a
list. A test that was skipped or not collected is not in it, so it runs. So does each test that
may be larger in the full run.
"""

from __future__ import annotations

import ast
import json
import re
from functools import cache
from pathlib import Path

import pytest

GROWS = re.compile(
    r"hypothesis|few_seeds|(marks|nodes) import (\([^)]*|.*)\b(FULL|LONG|ROUNDS)\b"
)
"""Finds what makes a test larger. `structure/test_variables.py` keeps it complete."""

SIZES = re.compile(
    r"given|settings|(?i:\w*state_?machine\w*)|few_seeds|FULL|LONG|ROUNDS"
)
"""The names by which such a file uses it."""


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
        "--except-passed", type=Path, help="a list from pytest's cache"
    )


def pytest_configure(config):
    is_worker = hasattr(config, "workerinput")
    if config.pluginmanager.has_plugin("cacheprovider") and not is_worker:
        config.pluginmanager.register(Passed())


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if file := config.getoption("except_passed"):
        passed = set(json.loads(file.read_text()))
        done = {i for i in items if i.nodeid in passed and not _may_grow(i)}
        config.hook.pytest_deselected(items=list(done))
        items[:] = [item for item in items if item not in done]


def _may_grow(item):
    users = _users_of_sizes(item.path)
    return None in users or getattr(item, "originalname", None) in users


@cache
def _users_of_sizes(path):
    """Return the names of the tests that use a size, and None if other code does."""
    text = path.read_text("utf-8")
    statements = ast.parse(text).body if GROWS.search(text) else []
    return {
        name if (name := getattr(statement, "name", "")).startswith("test_") else None
        for statement in statements
        for node in ast.walk(statement)
        if SIZES.fullmatch(getattr(node, "id", None) or getattr(node, "attr", ""))
    }
