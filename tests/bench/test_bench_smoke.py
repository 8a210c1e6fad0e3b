"""The benchmark command works; what it measures is nobody's business here."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

from .smoke import measured

FRONTS = Path(__file__).with_name("fronts.py")
PEERS = "clusterkit,-seal,-resume,-lanes,+tls"
WORKLOADS = "W1,W2,W3,W4,W5,W6"


def test_benchmark_prints_every_workload_of_clusterkit(tmp_path: Path) -> None:
    samples = measured(WORKLOADS, "0.01", tmp_path / "numbers.json", PEERS)
    assert {key[:2] for key in samples} == {
        name.lower() for name in WORKLOADS.split(",")
    }


def test_benchmark_measures_local_messages_on_asyncio(tmp_path: Path) -> None:
    samples = measured("asyncio", "0.002", tmp_path / "numbers.json")
    assert samples.keys() == {"aio_call", "aio_relay", "aio_cast", "aio_entity"}


def test_fronts_are_measured_beside_trio() -> None:
    run = subprocess.run(
        [sys.executable, FRONTS, "--rounds=1", "--calls=64"],
        check=True,
        capture_output=True,
        text=True,
        timeout=100,
    )
    callers, handlers = (
        {row.split(" | ")[0][2:]: row.count("µs") for row in table.splitlines()[2:]}
        for table in run.stdout.strip().split("\n\n")
    )
    assert {"trio", "guest of asyncio", "thread beside asyncio", "threads"} <= {
        *callers
    }
    assert {"trio", "asyncio"} <= {*handlers}
    assert ("uvloop" in handlers) == bool(find_spec("uvloop"))
    assert ({*callers.values()}, {*handlers.values()}) == ({4}, {6})
