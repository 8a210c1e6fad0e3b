"""Derives the marks `long`, `full` and `release` from the times in `durations.json`.

A fixed limit alone would leave slow features without any test. So `bin/test` keeps the
quickest case of each file, and `.ci/run` keeps the quickest case of each test, up to a
higher limit. If a test names a promise, `.ci/run` keeps its quickest case however slow
that is, its quickest case on PostgreSQL, and each case that takes under a second. The same
holds for the tests in `ESSENTIAL` and `TRIED_FIRST`.

A new test has no recorded time, so every run has it. A new case of a known test, such as
another seed, counts as the median of that test's cases.
"""

from __future__ import annotations

import inspect
from collections import Counter
from math import inf
from statistics import median

import pytest

from tests import durations
from tests.exploration import WORLDS
from tests.promises import Promise, judge

LONG_MS = 100
"""A slower case is `long`, unless it is the quickest of its file."""

LONG_FILE_MS = 500
"""A slower case is `long` even then."""

FULL_MS = 2000
"""A slower case is `full`."""

RELEASE_CASE_MS = 200
"""A slower case is left to a release, unless it is the quickest of its test."""

RELEASE_TEST_MS = 1000
"""A slower case is left to a release even then, unless its test names a promise."""

RELEASE_PROMISE_MS = 1000
"""If a test names a promise, none of its quicker cases is left to a release for its time."""

SLOWDOWN = 10
"""A busy machine may take so many times a case's recorded time before the case times out."""

ESSENTIAL = (
    "tests/structure/",
    "tests/docs/test_commands.py",
    "tests/docs/test_python_blocks.py",
    "tests/docs/test_reference_pages.py",
    "tests/durable/test_real_hosts.py",
)
"""Almost any commit can break these tests, so they count like those that name a promise."""

TRIED_FIRST = (
    "tests/docs/test_tutorial.py",
    "tests/fronts/web/test_frameworks.py",
    "tests/operation/cli/test_entity_terminal.py::test_questions_and_the_editor_at_the_prompt",
    "tests/operation/cli/test_repl_pty.py",
    "tests/operation/cli/test_terminal_restored.py",
)
"""These tests count likewise, because a visitor begins with the guide, a web framework or
the prompt. They start real processes, so none of their cases is quick."""


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    """Add the marks before `-m` or `-k` selects cases, and put the slowest files first."""
    recorded = durations.load(config.rootpath)
    times = {item: _time_of(item, recorded) for item in items}
    _add_marks(times)
    _extend_timeouts(times, float(config.getini("timeout") or inf))
    result = yield
    if hasattr(config, "workerinput"):  # so that all workers end at the same time
        totals = Counter()
        for item in items:
            totals[item.path] += times[item]
        # Files of about the same length keep their random order.
        items.sort(key=lambda item: -(totals[item.path] // 10_000))
    return result


def _time_of(item, recorded):
    file, test, case = durations.split(item.nodeid)
    cases = recorded.get(file, {}).get(test, {case: 0})
    return cases[case] if case in cases else median(cases.values())


def _add_marks(times):
    quickest = {}

    def is_quickest(item, *group):
        is_repeat = item.get_closest_marker("release")
        return not is_repeat and quickest.setdefault(group, item) is item

    for item in sorted(times, key=lambda item: (times[item], item.nodeid)):
        file, test, case = durations.split(item.nodeid)
        time = times[item]
        of_file, of_test = is_quickest(item, file), is_quickest(item, file, test)
        of_postgres = "postgres" in case and is_quickest(item, file, test, "postgres")
        if time > FULL_MS:
            item.add_marker("full")
        if time > (LONG_FILE_MS if of_file else LONG_MS) or item.get_closest_marker(
            "full"
        ):
            item.add_marker("long")
        is_slow = time > (RELEASE_TEST_MS if of_test else RELEASE_CASE_MS)
        may_stay = of_test or of_postgres or time < RELEASE_PROMISE_MS
        if is_slow and not (may_stay and _is_essential(item)):
            item.add_marker("release")


def _extend_timeouts(times, default):
    for item, time in times.items():
        seconds = SLOWDOWN * time / 1000
        if seconds > default and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(seconds))


def _is_essential(item):
    """Return whether a test is listed, or names a promise: above it, inside, or in its world."""
    is_world = item.get_closest_marker("seeded") and any(map(item.path.match, WORLDS))
    if (
        is_world
        or item.get_closest_marker("promise")
        or item.nodeid.startswith(ESSENTIAL + TRIED_FIRST)
    ):
        return True
    function = inspect.unwrap(item.function)
    used = map(function.__globals__.get, function.__code__.co_names)
    return any(it is Promise or it is judge or isinstance(it, Promise) for it in used)
