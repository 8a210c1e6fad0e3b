"""The recorded times decide which runs have a case, and no promise drops out of CI."""

import os
import subprocess
import sys
from pathlib import Path

from tests import durations
from tests.selection import (
    FULL_MS,
    LONG_MS,
    RELEASE_CASE_MS,
    RELEASE_TEST_MS,
    TRIED_FIRST,
)

TOP = Path(__file__).parents[2]
SLOW = max(FULL_MS, RELEASE_TEST_MS) + 1

SHOW_MARKS = """
def pytest_collection_finish(session):
    for item in session.items:
        marks = filter(item.get_closest_marker, ["long", "full", "release"])
        print("case", item.name, *marks)
"""

SHOW_TIMEOUTS = """
def pytest_collection_finish(session):
    for item in session.items:
        for mark in item.iter_markers("timeout"):
            print("case", item.name, *mark.args)
"""

TESTS = """
import pytest
from tests.promises import Promise

ID = "call-at-most-once"

@pytest.mark.parametrize("case", ["a", "b", "c", "new"])
def test_cases(case): pass

def test_slow(): pass

def test_new(): pass

@Promise(ID)
@pytest.mark.parametrize("case", ["sqlite", "postgres-1", "postgres-2"])
def test_promise(case): pass

@pytest.mark.timeout(90)
def test_block():
    with Promise(ID): pass
"""


def run(top, files, recorded, *options):
    (top / "tests").mkdir()
    (top / "pytest.ini").touch()
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)
    durations.save(top, recorded)
    plugins = ["-p", "tests.durations", "-p", "tests.selection", "-p", "timeout"]
    variables = {"PYTHONPATH": str(TOP), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *plugins, *options],
        cwd=top,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    ).stdout.splitlines()


def kept_in_ci(top, files, recorded, *options):
    lines = run(top, files, recorded, "--co", "-m", "not release", *options)
    return [line.partition("::")[2] for line in lines if ".py::" in line]


def test_the_marks_follow_from_the_times(tmp_path):
    files = {"conftest.py": SHOW_MARKS, "test_a.py": TESTS}
    files["test_b.py"] = "def test_alone(): pass"
    times = {
        "test_cases": {"a": LONG_MS, "b": LONG_MS + 1, "c": RELEASE_CASE_MS + 1},
        "test_slow": {"": SLOW},
        "test_promise": {
            "gone": 1,
            "sqlite": SLOW,
            "postgres-1": 3 * SLOW,
            "postgres-2": 2 * SLOW,
        },
        "test_block": {"": SLOW},
    }
    recorded = {"test_a.py": times, "test_b.py": {"test_alone": {"": LONG_MS + 1}}}
    lines = run(tmp_path, files, recorded, "--collect-only")
    assert [line[5:] for line in lines if line.startswith("case ")] == [
        "test_cases[a]",
        "test_cases[b] long",
        "test_cases[c] long release",
        "test_cases[new] long",
        "test_slow long full release",
        "test_new",
        "test_promise[sqlite] long full",
        "test_promise[postgres-1] long full release",
        "test_promise[postgres-2] long full",
        "test_block long full",
        "test_alone",
    ]


def test_ci_keeps_each_case_of_a_promise_under_a_second_unless_it_is_a_repeat(tmp_path):
    text = """
import pytest
from tests.promises import Promise

ID = "call-at-most-once"
REPEAT = pytest.param("repeat", marks=pytest.mark.release)

@Promise(ID)
@pytest.mark.parametrize("case", ["quickest", "under", "second", REPEAT])
def test_promise(case): pass

@pytest.mark.parametrize("case", ["quickest", "under"])
def test_other(case): pass
"""
    cases = {"quickest": 1, "under": 999, "second": 1000, "repeat": 2}
    recorded = {"test_a.py": {"test_promise": cases, "test_other": cases}}
    assert kept_in_ci(tmp_path, {"test_a.py": text}, recorded) == [
        "test_promise[quickest]",
        "test_promise[under]",
        "test_other[quickest]",
    ]


def test_ci_keeps_one_case_of_each_test_of_what_a_visitor_tries_first(tmp_path):
    file = "tests/fronts/web/test_frameworks.py"
    cases = {"a": 2 * SLOW, "b": SLOW, "c": 3 * SLOW}
    times = {"test_cases": cases, "test_slow": {"": SLOW}}
    kept = kept_in_ci(tmp_path, {file: TESTS}, {file: times}, "-k", "cases or slow")
    assert kept == ["test_cases[b]", "test_slow"]


def test_the_tests_of_what_a_visitor_tries_first_exist():
    for listed in TRIED_FIRST:
        file, test, _ = durations.split(listed)
        assert f"def {test or 'test_'}" in (TOP / file).read_text("utf-8"), listed


def test_a_slow_case_gets_a_longer_timeout_unless_it_has_its_own(tmp_path):
    files = {"conftest.py": SHOW_TIMEOUTS, "test_a.py": TESTS}
    times = {"test_slow": {"": 60_000}, "test_block": {"": 60_000}}
    lines = run(tmp_path, files, {"test_a.py": times}, "--co", "-o", "timeout=120")
    assert [line[5:] for line in lines if line.startswith("case ")] == [
        "test_slow 600.0",
        "test_block 90",
    ]


def test_a_run_records_only_the_cases_that_pass(tmp_path):
    text = "def test_passes(): pass\ndef test_fails(): 1 / 0\ndef test_other(): pass"
    old = {f"test_{name}": {"": -1} for name in ("passes", "fails", "other", "gone")}
    options = ["--record-durations", "-k", "not other"]
    run(tmp_path, {"test_a.py": text}, {"test_a.py": old}, *options)
    new = durations.load(tmp_path)["test_a.py"]
    assert new.pop("test_passes")[""] >= 0
    assert new == {"test_fails": {"": -1}, "test_other": {"": -1}}
