"""So do its workloads that take long, with little to do.

A file of their own, for a process of their own when the tests are spread.
"""

from __future__ import annotations

import asyncio  # noqa: TID251 - the benchmark runs on it
import os
import re
import shutil
import subprocess
import sys
from typing import TYPE_CHECKING

from . import saga_cost
from .smoke import RUN, measured
from .table import times, two_digits, with_range

if TYPE_CHECKING:
    from pathlib import Path

SUMMARY = (sys.executable, RUN.with_name("summary.py"))


def test_benchmark_measures_overload_and_heartbeat(tmp_path: Path) -> None:
    samples = measured("overload,heartbeat", "0.003", tmp_path / "numbers.json")
    assert samples["ov_lost"] == [0]
    assert {"ov_sender_mb", "ov_receiver_mb", "hb1_p99_ms", "hb15_p99_ms"} <= set(
        samples
    )


def test_summary_has_a_figure_of_clusterkit_in_each_row(tmp_path: Path) -> None:
    run = subprocess.run(
        [*SUMMARY, "--scale=0.002", "--runs=1", "--rounds=1"],
        check=True,
        capture_output=True,
        text=True,
        timeout=110,
        env=os.environ | {"CLUSTERKIT_YARDSTICKS": str(tmp_path / "none")},
    )
    *blocks, verdicts = run.stdout.split("\n\n")
    rows = {}
    for table in (block for block in blocks if block.startswith("|")):
        header, _, *lines = [line[2:-2].split("|") for line in table.splitlines()]
        for line in lines:
            cells = zip(map(str.strip, header), map(str.strip, line), strict=True)
            rows.setdefault(line[0].strip(), {}).update(cells)
    assert [title for title, cells in rows.items() if not cells["clusterkit"]] == []
    assert {"as pydantic models", "W2 calls/s", "a timer, bytes"} <= rows.keys()
    assert ("erlang" in rows["Skynet, an actor"]) == bool(shutil.which("erl"))
    assert re.search("not judged: .*W2 calls/s", verdicts)  # its yardstick is missing
    assert "musts hold" in verdicts


def test_summary_writes_no_figure_of_fewer_than_three_runs() -> None:
    run = subprocess.run(
        [*SUMMARY, "--write", "--runs=2"], check=False, capture_output=True, text=True
    )
    assert run.returncode == 2
    assert "--runs must be at least 3" in run.stderr


def test_a_figure_is_the_median_of_its_runs_with_their_range() -> None:
    assert with_range([1.21, 0.77, 1.04], times) == "1.04 (0.77\N{EN DASH}1.21)"
    assert with_range([838, 838, 838]) == "838"


def test_a_headline_has_two_digits() -> None:
    medians = 141_896, 158, 9.96, 1.87, 1.0, 0.236
    shown = [two_digits([0, value, 10**6]) for value in medians]
    assert shown == ["140,000", "160", "10", "1.9", "1.0", "0.24"]


def test_the_saga_whose_cost_is_counted_ends(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path}/store.db"
    asyncio.run(asyncio.wait_for(saga_cost.run(url, sagas=1, steps=3), 60))
