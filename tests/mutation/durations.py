"""A pytest plugin that writes down how long each test takes, and whether it passes."""

from collections import Counter
from pathlib import Path

FILE = Path("durations.tsv")


def pytest_runtest_logreport(report):
    with FILE.open("a") as file:
        file.write(f"{report.duration}\t{report.outcome}\t{report.nodeid}\n")


def of_passed_tests():
    seconds, others = Counter(), set()
    for line in FILE.read_text().splitlines():
        duration, outcome, test = line.split("\t", 2)
        seconds[test] += float(duration)
        if outcome != "passed":
            others.add(test)
    return {test: seconds[test] for test in seconds.keys() - others}
