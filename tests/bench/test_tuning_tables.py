"""The tables of garbage collection and busy polling, in their shortest form."""

import os
import subprocess
import sys

from tests.bench.processes import HERE


def rows_of(program, *options):
    done = subprocess.run(
        [sys.executable, HERE / program, *options],
        env=os.environ | {"BENCH_SCALE": "0.01"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return [row.strip("| ").split(" | ") for row in done.stdout.splitlines()[2:]]


def test_collections_are_measured_for_entities_and_sagas():
    rows = rows_of("garbage.py", "--entities=200", "--sagas=100")
    assert [row[0] for row in rows] == ["200 entities", "100 sagas"]
    entity_objects, saga_objects = (int(row[2]) for row in rows)
    assert saga_objects > entity_objects > 0


def test_calls_and_casts_are_measured_with_and_without_polling():
    rows = rows_of("polling.py", "--rounds=1", "--seconds=0.1")
    assert [row[0] for row in rows] == ["a call, µs", "casts, % of a core"]
    assert [len(row) for row in rows] == [4, 4]
