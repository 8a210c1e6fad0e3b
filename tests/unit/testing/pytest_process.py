"""Runs pytest in a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]


def run_pytest(folder, *words, **env):
    command = [sys.executable, "-m", "pytest", f"--rootdir={folder}", *words]
    # With one of these variables pytest repeats each failure whole in its summary.
    verbose = {"CI", "BUILD_NUMBER", "PYTEST_ADDOPTS"}
    ours = {k: v for k, v in os.environ.items() if k not in verbose}
    return subprocess.run(
        command,
        check=False,
        cwd=folder,
        env=ours | {"PYTHONPATH": str(ROOT)} | env,
        capture_output=True,
        text=True,
    )
