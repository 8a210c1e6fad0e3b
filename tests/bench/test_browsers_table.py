"""The table of server-sent events, in its shortest form: it checks its own counts."""

import subprocess
import sys

from tests.bench.processes import ROOT


def test_connections_of_one_worker_are_measured():
    options = ["--tabs=20", "--events=10", "--rounds=1"]
    words = [sys.executable, "-m", "tests.bench.browsers", *options]
    done = subprocess.run(words, capture_output=True, text=True, check=False, cwd=ROOT)
    assert done.returncode == 0, done.stderr
    name, *figures = done.stdout.splitlines()[2].split(" | ")
    assert (name, len(figures)) == ("| EventStream", 5)
