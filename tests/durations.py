"""Records how long each case of a test takes, in `durations.json`.

`--record-durations` updates the cases that pass in a run, and keeps all others.
`selection.py` decides from these times which runs have a case.

A case's time should not depend on the order of the tests, or on what else the machine does:

- It leaves out the fixtures of the whole session, such as the PostgreSQL server.
- It includes the fixtures of its module, even if an earlier case has set them up.
- On Linux, it leaves out the time in which the test's thread has waited for a free core.
"""

from __future__ import annotations

import json
import re
import time
from pathlib import Path

import pytest

FILE = "tests/durations.json"
SCHEDULER = Path("/proc/thread-self/schedstat")


def split(nodeid):
    """Return the file, the test and the case of an id such as `FILE::TEST[CASE]`."""
    file, _, rest = nodeid.partition("::")
    test, _, case = rest.partition("[")
    return file, test, case[:-1]


def load(top):
    """Return the recorded milliseconds by file, test and case."""
    path = top / FILE
    return json.loads(path.read_text()) if path.exists() else {}


def save(top, durations):
    """Write a line for each test, and forget the tests that no longer exist."""
    files = []
    for file, tests in sorted(durations.items()):
        if (top / file).exists():
            names = set(re.findall(r"\w+", (top / file).read_text("utf-8")))
            lines = ",\n".join(
                f"  {json.dumps(test)}: {json.dumps(cases, sort_keys=True)}"
                for test, cases in sorted(tests.items())
                if names.intersection(test.split("::"))
            )
            files.append(f"{json.dumps(file)}: {{\n{lines}\n}}")
    (top / FILE).write_text("{\n" + ",\n".join(files) + "\n}\n")


def _now(clock=time.perf_counter):
    waited = int(SCHEDULER.read_text().split()[1]) if SCHEDULER.exists() else 0
    return clock() - waited / 1e9


class Stopwatch:
    """Times each case where it runs, and adds the time to its last report."""

    def __init__(self):
        self.began = 0
        self.module_fixtures = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self):
        self.began = _now()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef, request):
        if fixturedef.scope == "function":
            return (yield)
        began = _now()
        value = yield
        seconds = _now() - began
        self.began += seconds
        self.module_fixtures[request.node.path, fixturedef.argname] = seconds
        return value

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item, call):
        report = yield
        if call.when == "teardown":
            shared = sum(
                self.module_fixtures.get((item.path, name), 0)
                for name in item.fixturenames
            )
            report.milliseconds = max(round(1000 * (_now() - self.began + shared)), 0)
        return report


class Recorder:
    """Collects the times from all workers, and saves those of the cases that have passed."""

    def __init__(self):
        self.passed = set()
        self.times = {}

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            self.passed.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self.passed:
            self.times[split(report.nodeid)] = report.milliseconds

    def pytest_sessionfinish(self, session):
        durations = load(session.config.rootpath)
        for (file, test, case), milliseconds in self.times.items():
            durations.setdefault(file, {}).setdefault(test, {})[case] = milliseconds
        save(session.config.rootpath, durations)


def pytest_addoption(parser):
    parser.getgroup("clusterkit").addoption(
        "--record-durations", action="store_true", help=f"update {FILE}"
    )


def pytest_configure(config):
    if config.getoption("record_durations"):
        config.pluginmanager.register(Stopwatch())
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(Recorder())
