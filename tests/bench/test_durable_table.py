"""The table of durable calls, in its shortest form: it checks its own sums."""

import subprocess
import sys

from tests.bench.processes import ROOT


def test_durable_calls_are_measured_both_ways():
    options = ["--sqlite", "--seconds", "0.02", "--rounds", "1"]
    options += ["--only", "D2k,reads,transfers"]
    words = [sys.executable, "-m", "tests.bench.durable", *options]
    done = subprocess.run(words, capture_output=True, text=True, check=False, cwd=ROOT)
    assert done.returncode == 0, done.stderr
    rows = [line.split(" | ") for line in done.stdout.splitlines()[4:]]
    assert [len(row) for row in rows] == [6] * 3
