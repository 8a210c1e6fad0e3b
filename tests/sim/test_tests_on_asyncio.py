"""`clusterkit.testing.aio`: simulated tests whose body is asyncio code."""

from __future__ import annotations

import asyncio  # noqa: TID251 - the library of these tests
from contextlib import suppress

import pytest
import trio

from clusterkit import GenServer, aio, call, testing
from clusterkit.errors import ConfigError, NodeDown
from clusterkit.testing.aio import AioSimulation, simulate, simulated
from tests.structure.public_names import offered

once = simulated(seeds=[0])


class Sleeper(aio.GenServer):
    @call
    async def sleep(self, seconds):
        await asyncio.sleep(seconds)
        return seconds


class OnTrio(GenServer):
    @call
    async def sleep(self, seconds):
        await trio.sleep(seconds)
        return seconds


class SlowStart(aio.GenServer):
    async def init(self):
        await asyncio.sleep(50)


class Count(aio.DurableEntity[int], kind="count"):
    @call
    def add(self) -> int:
        self.state += 1
        return self.state


def test_it_offers_what_a_simulation_on_trio_does():
    missing = offered(testing.ClusterSimulation) - offered(AioSimulation)
    assert missing == {"crash_host", "platform", "running"}


@once
async def test_the_body_uses_both_kinds_of_actors_in_virtual_time(sim):
    node = await sim.start("a", actors={"aio": Sleeper, "trio": OnTrio})
    assert isinstance(node, aio.AioNode)
    assert sim.nodes == {"a": node}
    began = sim.now
    calls = node.call("aio", "sleep", 2), node.call("trio", "sleep", 3)
    assert await asyncio.gather(*calls, asyncio.sleep(4, "slept")) == [2, 3, "slept"]
    assert sim.now - began == pytest.approx(4)


@once
async def test_the_body_outlives_a_crash(sim):
    count = await sim.entity(Count)
    assert await count.call(Count.add) == 1
    await sim.crash("count")
    with pytest.raises(NodeDown):
        await count.call(Count.add)
    node = await sim.restart("count")
    assert await node.entity(Count, "test").call(Count.add) == 2


@once
async def test_a_cancellation_reaches_the_work_of_a_method(sim):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(sim.start("a", actors={"slow": SlowStart}), 1)
    await asyncio.sleep(60)
    assert sim.nodes == {}


@once
async def test_the_errors_of_methods_arrive_in_the_body(sim):
    with pytest.raises(ConfigError, match="no node runs on host a"):
        await sim.stop("a")
    a = await sim.start("a")
    sim.partition({"a"}, {"b"})
    await sim.start("b", seeds=[a.address])
    with pytest.raises(TimeoutError, match="no agreement after 1 s"):
        await sim.converged(1)


def test_a_seed_repeats_its_run():
    async def main(sim):
        a = await sim.start("a", actors={"sleeper": Sleeper})
        b = await sim.start("b", seeds=[a.address])
        await sim.converged()
        sim.trace(f"slept {await b.call('sleeper@a', 'sleep', sim.rng.random())}")
        assert "slept" in sim.lines[-1]

    first, again, other = (simulate(main, seed=seed).hash for seed in (1, 1, 2))
    assert first == again != other


class TestInAClass:
    @pytest.mark.parametrize("word", ["hello"])
    @once
    async def test_fixtures_are_passed(self, word, sim, tmp_path):
        assert (word, type(sim), tmp_path.is_dir()) == ("hello", AioSimulation, True)


def test_a_failure_names_its_seed(request):
    @simulated
    async def fails(sim):
        assert sim.seed < 3

    with pytest.raises(AssertionError) as error:
        fails(request=request)
    assert "SIMULATED_SEEDS=3" in "".join(error.value.__notes__)


@pytest.mark.parametrize("outcome", [pytest.skip, pytest.fail])
def test_an_outcome_of_pytest_passes_unchanged(outcome):
    async def main(sim):
        await sim.start("a")
        outcome("on purpose")

    with pytest.raises(outcome.Exception, match="on purpose"):
        simulate(main)


async def waits_for_ever(sim):
    await asyncio.Event().wait()


async def ignores_cancellation(sim):
    while True:
        with suppress(asyncio.CancelledError):
            await waits_for_ever(sim)


async def uses_a_paused_node(sim):
    node = await sim.start("a")
    sim.pause("a")
    await node.start("sleeper", Sleeper)


@pytest.mark.parametrize(
    "main", [waits_for_ever, ignores_cancellation, uses_a_paused_node]
)
def test_the_limit_ends_the_body(main):
    with pytest.raises(trio.TooSlowError, match="after 5 virtual seconds"):
        simulate(main, limit=5)


def test_a_task_that_the_body_leaves_behind_is_cancelled():
    tasks = []

    async def main(sim):
        tasks.append(asyncio.create_task(sim.start("a", actors={"slow": SlowStart})))
        await asyncio.sleep(1)

    assert simulate(main).seconds == pytest.approx(1)
    assert tasks[0].cancelled()


def test_an_error_that_no_task_retrieves_fails_the_test():
    async def main(sim):
        asyncio.get_running_loop().call_soon(int, "no number")
        await asyncio.sleep(1)

    with pytest.raises(ValueError, match="no number"):
        simulate(main)


async def sleeps_on_trio(sim):
    await trio.sleep(1)


async def creates_a_real_node(sim):
    async with aio.create_cluster("a", port=0, cookie="test"):
        pass


@pytest.mark.parametrize(
    ("run", "main", "remedy"),
    [
        (simulate, sleeps_on_trio, "use asyncio.sleep"),
        (simulate, creates_a_real_node, "get nodes from sim.start"),
        (testing.simulate, lambda _: asyncio.sleep(1), "from clusterkit.testing.aio"),
    ],
    ids=["trio", "real_node", "import"],
)
def test_a_wrong_use_names_the_remedy(run, main, remedy):
    with pytest.raises((RuntimeError, ConfigError)) as error:
        run(main)
    assert remedy in " ".join([str(error.value), *error.value.__notes__])
