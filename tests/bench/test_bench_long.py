"""So do its workloads that take long, with little to do.

A file of their own, for a process of their own when the tests are spread.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from .smoke import RUN, measured
from .table import times, with_range

if TYPE_CHECKING:
    from pathlib import Path

SUMMARY = (sys.executable, RUN.with_name("summary.py"))


@pytest.mark.full
def test_benchmark_measures_overload_and_heartbeat(tmp_path: Path) -> None:
    samples = measured("overload,heartbeat", "0.003", tmp_path / "numbers.json")
    assert samples["ov_lost"] == [0]
    assert {"ov_sender_mb", "ov_receiver_mb", "hb1_p99_ms", "hb15_p99_ms"} <= set(
        samples
    )


@pytest.mark.full
def test_summary_has_a_figure_of_clusterkit_in_each_row(tmp_path: Path) -> None:
    run = subprocess.run(
        [*SUMMARY, "--scale=0.002", "--runs=1", "--rounds=1"],
        check=True,
        capture_output=True,
        text=True,
        timeout=110,
        env=os.environ | {"CLUSTERKIT_YARDSTICKS": str(tmp_path / "none")},
    )
    table, *_, verdicts = run.stdout.split("\n\n")
    cells = [line.split("|")[1:-1] for line in table.splitlines()]
    assert len({len(row) for row in cells}) == 1
    rows = {title.strip(): rest for title, *rest in cells[2:] if "**" not in title}
    assert [title for title, (ours, *_) in rows.items() if not ours.strip()] == []
    assert {"as pydantic models", "W2 calls/s", "a timer, bytes"} <= rows.keys()
    assert bool(rows["Skynet, an actor"][-3].strip()) == bool(shutil.which("erl"))
    assert "not judged" in rows["W2 calls/s"][-1]  # its yardstick is missing
    assert "musts hold" in verdicts


@pytest.mark.long
def test_summary_writes_no_figure_of_fewer_than_three_runs() -> None:
    run = subprocess.run(
        [*SUMMARY, "--write", "--runs=2"], check=False, capture_output=True, text=True
    )
    assert run.returncode == 2
    assert "--runs must be at least 3" in run.stderr


def test_a_figure_is_the_median_of_its_runs_with_their_range() -> None:
    assert with_range([1.21, 0.77, 1.04], times) == "1.04 (0.77\N{EN DASH}1.21)"
    assert with_range([838, 838, 838]) == "838"
