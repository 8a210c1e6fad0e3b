"""The cores of a process: its affinity, the quotas of its control groups, and `PYTHON_CPU_COUNT`."""

import os

import pytest

from clusterkit.processes import cores

OLD = "cpu/{0}cpu.cfs_quota_us", "cpu/{0}cpu.cfs_period_us"


def old(quota, group=""):
    return {OLD[0].format(group): quota, OLD[1].format(group): "100000"}


@pytest.fixture
def machine(monkeypatch, tmp_path):
    """A machine with eight cores, of which the process may use six."""
    monkeypatch.delenv("PYTHON_CPU_COUNT", raising=False)
    monkeypatch.setattr(os, "cpu_count", lambda: 8)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(6), raising=False)
    monkeypatch.setattr(cores, "_GROUPS", tmp_path)
    monkeypatch.setattr(cores, "_MEMBERSHIPS", tmp_path / "own")

    def with_files(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(f"{text}\n")
        return cores.usable_cores()

    return with_files


@pytest.mark.parametrize(
    ("files", "count"),
    [
        ({}, 6),
        ({"cpu.max": "max 100000"}, 6),
        ({"cpu.max": "1600000 100000"}, 6),
        ({"cpu.max": "200000 100000", "own": "0::/"}, 2),
        ({"cpu.max": "250000 100000", "own": "0::/docker/unmounted"}, 3),
        ({"cpu.max": "25000 100000"}, 1),
        ({"a/cpu.max": "3 1", "a/b:c/cpu.max": "4 1", "own": "0::/a/b:c"}, 3),
        ({"a/cpu.max": "3 1", "own": "0::/b"}, 6),
        (old("-1"), 6),
        (old("200000"), 2),
        (old("150000", "a/") | {"own": "2:cpuset:/\n1:cpu,cpuacct:/a/b\n0::/"}, 2),
    ],
)
def test_the_least_limit_counts_and_is_rounded_up(machine, files, count):
    assert machine(files) == count


@pytest.mark.parametrize(("text", "count"), [("1", 1), ("9", 9), ("default", 2)])
def test_the_variable_comes_first(machine, monkeypatch, text, count):
    monkeypatch.setenv("PYTHON_CPU_COUNT", text)
    assert machine({"cpu.max": "200000 100000"}) == count
