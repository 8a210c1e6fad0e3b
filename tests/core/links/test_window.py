"""A full window waits for the network, and never for the timer of the Ack."""

from __future__ import annotations

from dataclasses import replace

import pytest

from clusterkit import Config
from clusterkit.testing import simulate
from tests.sim.rings import Collector

# Nothing else that would carry an Ack is sent for a long time.
SLOW = Config(ack_delay=10, ping_after=20, dead_after=60, down_after=10)


@pytest.mark.parametrize("delay", [0.001, 0.05, 0.2])
@pytest.mark.parametrize(
    ("window", "count", "size"),
    [
        ({}, 10_000, 1),
        ({"window_records": 100}, 250, 1),
        ({"window_bytes": 100_000}, 250, 1000),
        ({"window_bytes": 300_000}, 4, 100_000),
    ],
    ids=["default", "few records", "few bytes", "large records"],
)
def test_three_windows_of_casts_take_a_few_round_trips(
    sim_seed, delay, window, count, size
):
    async def main(sim):
        a = await sim.start("a", config=replace(SLOW, **window))
        collector = Collector()
        b = await sim.start("b", config=SLOW, actors={"collector": collector})
        sim.delay("a", "b", delay)
        await a.kernel.connect(b.address)
        ref, began = a.ref(Collector, "collector", at="b"), sim.now
        for _ in range(count):
            await ref.cast(Collector.add, bytes(size))
        await a.call("collector@b", "all")
        assert len(collector.items) == count
        assert sim.now - began < 8 * 2 * delay

    simulate(main, seed=sim_seed)
