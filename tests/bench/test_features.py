"""The table of features, in its shortest form."""

import os
import subprocess
import sys

from tests.bench.processes import HERE, ROOT


def test_a_case_is_measured_through_each_interface():
    words = [sys.executable, HERE / "features.py", "--only=call.local"]
    environment = os.environ | {"BENCH_SCALE": "0.01"}
    lines = subprocess.check_output(words, text=True, env=environment, cwd=ROOT)
    rows = {name: cells for name, *cells in map(str.split, lines.splitlines()[2:])}
    assert [*rows] == ["trio", "loop", "thread", "blocking"]
    assert all(float(cells[0].replace(",", "")) > 0 for cells in rows.values())
