"""The table of feeds, in its shortest form: its watchers check their own events."""

import subprocess
import sys

from tests.bench.processes import ROOT


def test_feeds_are_measured_beside_streams():
    options = ["--seconds", "0", "--rounds", "1", "--watchers", "4", "--keys", "20"]
    words = [sys.executable, "-m", "tests.bench.feeds", *options, "--only", "rate,keys"]
    done = subprocess.run(words, capture_output=True, text=True, check=False, cwd=ROOT)
    assert done.returncode == 0, done.stderr
    *rows, last = done.stdout.splitlines()[4:]
    assert [row.count(" | ") for row in rows] == [6] * 4
    assert "opens 20 keys" in last
