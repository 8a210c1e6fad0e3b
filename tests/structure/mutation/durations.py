"""A pytest plugin that writes down how long each test takes, and whether it passes."""

from collections import Counter
from pathlib import Path

import pytest

FILE = Path("durations.tsv")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    with (item.config.rootpath / FILE).open("a") as file:  # a test may change folders
        file.write(f"{report.duration}\t{report.outcome}\t{report.nodeid}\n")
    return report


def of_passed_tests():
    seconds, others = Counter(), set()
    for line in FILE.read_text().splitlines():
        duration, outcome, test = line.split("\t", 2)
        seconds[test] += float(duration)
        if outcome != "passed":
            others.add(test)
    return {test: seconds[test] for test in seconds.keys() - others}
