"""Decorated tests: on their own, and under the plugins of pytest for async tests."""

from __future__ import annotations

import inspect

import pytest
import trio

from clusterkit.testing import on_trio, simulated
from tests.unit.testing.pytest_process import run_pytest

MODES = {
    "no mode": "",
    "asyncio": "asyncio_mode = auto",
    "trio": "trio_mode = true",
    "asyncio and trio": "asyncio_mode = auto\ntrio_mode = true",
    "anyio": "anyio_mode = auto",
}

TESTS = """
import unittest

import pytest
import trio
from hypothesis import HealthCheck, given, settings, strategies

from clusterkit import GenServer, call, create_cluster
from clusterkit.testing import ClusterSimulation, on_trio, simulated


class Counter(GenServer):
    value = 0

    @call
    async def add(self, n):
        self.value += n
        return self.value


@pytest.fixture
def five():
    return 5


@simulated
async def test_function(sim: ClusterSimulation):
    await trio.sleep(3000)  # costs nothing as long as no node runs
    foo = await sim.start("foo", actors={"counter": Counter})
    assert await foo.proxy(Counter, "counter").add(1) == 1
    await trio.sleep(10)


@simulated(seeds=[1, 2])
@pytest.mark.parametrize("n", [1, 2])
async def test_fixtures(tmp_path, sim, five, n, request):
    assert (five + n) in (6, 7) and tmp_path.is_dir() and sim.seed in (1, 2)
    assert request.node.name.startswith("test_fixtures")


class TestMethods:
    @simulated
    async def test_simulated(self, sim, five):
        assert five == 5

    @on_trio
    async def test_real(self, five):
        assert five == 5


class TestOfUnittest(unittest.TestCase):
    @simulated
    async def test_simulated(self, sim):
        self.assertEqual(sim.now, 0)

    @on_trio
    async def test_real(self):
        self.assertGreaterEqual(trio.current_time(), 0)


@given(n=strategies.integers())
@settings(max_examples=3, deadline=None)
@simulated(seeds=[1])
async def test_with_hypothesis(sim, n):
    assert n == int(str(n))


@on_trio
@pytest.mark.parametrize("n", [1, 2])
async def test_real_sockets(five, n):
    async with create_cluster(
        "foo", port=0, cookie="test", actors={"counter": Counter}
    ) as foo:
        assert await foo.proxy(Counter, "counter").add(n) == n
"""


@pytest.mark.parametrize("mode", MODES)
def test_decorated_tests_pass_under_every_plugin(mode, tmp_path):
    (tmp_path / "test_actors.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text(
        "[pytest]\nfilterwarnings =\n  error\n"
        # pytest-asyncio asks for this option from 0.24 on, and lacks it before.
        "  ignore:Unknown config option. asyncio_default_fixture_loop_scope\n"
        f"asyncio_default_fixture_loop_scope = function\n{MODES[mode]}\n"
    )
    run = run_pytest(tmp_path)
    for plugin in ("asyncio-", "trio-", "anyio-"):
        assert plugin in run.stdout
    assert "10 passed" in run.stdout, run.stdout + run.stderr
    assert run.returncode == 0


def test_each_seed_runs_in_its_order(monkeypatch):
    seen = []

    @simulated(seeds=iter([3, 1]))
    async def record(sim):
        seen.append((sim.seed, sim.now))
        await trio.sleep(1000)

    record()
    record()
    assert seen == [(3, 0), (1, 0)] * 2

    seen.clear()
    monkeypatch.setenv("SIMULATED_SEEDS", "7")
    record()
    monkeypatch.setenv("SIMULATED_SEEDS", "8-10")
    record()
    assert [seed for seed, _ in seen] == [7, 8, 9, 10]


@pytest.mark.parametrize("text", ["x", "3-1", "-1", "1,2"])
def test_wrong_seeds_in_the_variable_are_refused(text, monkeypatch):
    @simulated
    async def nothing(sim):
        pass

    monkeypatch.setenv("SIMULATED_SEEDS", text)
    with pytest.raises(ValueError, match="SIMULATED_SEEDS must be a seed or a range"):
        nothing()


def test_arguments_may_be_given_by_place_or_by_name():
    @simulated(seeds=[1])
    async def check(a, sim, b, *more, c):
        assert (sim.seed, a, b, more, c) == (1, 2, 3, (4, 5), 6)

    check(2, 3, 4, 5, c=6)
    assert list(inspect.signature(check).parameters) == [
        "a",
        "b",
        "more",
        "c",
        "request",
    ]


def test_what_cannot_be_a_test_is_refused():
    async def without_sim():
        pass

    async def fine(sim):
        pass

    with pytest.raises(TypeError, match="without_sim needs a parameter `sim`"):
        simulated(without_sim)
    with pytest.raises(TypeError, match="@simulated is for async functions"):
        simulated(lambda sim: None)
    with pytest.raises(TypeError, match="@on_trio is for async functions"):
        on_trio(lambda: None)
    with pytest.raises(TypeError, match=r"write seeds=range\(100\)"):
        simulated(seeds=100)
    with pytest.raises(ValueError, match="at least one seed"):
        simulated(seeds=[])(fine)
