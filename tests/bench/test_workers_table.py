"""The table of workers, in its short form."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path


def test_each_worker_takes_calls():
    program = Path(__file__).with_name("workers.py")
    options = ["--workers", "2", "--rounds", "1", "--calls", "40"]
    done = subprocess.run(
        [sys.executable, program, *options], capture_output=True, text=True, check=True
    )
    assert done.stdout.splitlines()[-1].split(" | ")[1] == "2"
