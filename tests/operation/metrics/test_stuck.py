"""The gauges of handlers and jobs that await for too long."""

from __future__ import annotations

import trio

from clusterkit import Config, Entity, GenServer, cast
from clusterkit.metrics import Metrics
from clusterkit.testing import simulated
from tests.operation.metrics.samples import total


@simulated(seeds=[0])
async def test_handlers_count_while_they_are_stuck(sim):
    answered = trio.Event()

    class Mailer(GenServer):
        @cast(concurrent=True)
        async def send(self):
            await answered.wait()

    class Cart(Entity):
        @cast
        async def pay(self):
            await answered.wait()

    def counts():
        return [total(m, "handlers_stuck", **{"class": c}) for c in ("Mailer", "Cart")]

    node = await sim.start(
        "a",
        actors={"mailer": Mailer},
        entities={"cart": Cart},
        middleware=[m := Metrics()],
        config=Config(stuck_after=4),
    )
    await node.cast("mailer", "send")
    await node.cast("mailer", "send")
    await node.cast("cart/ann", "pay")
    await trio.sleep(3)
    assert counts() == [0, 0]
    await trio.sleep(3)
    assert counts() == [2, 1]
    answered.set()
    await trio.sleep(0.01)
    assert counts() == [0, 0]


@simulated(seeds=[0])
async def test_a_job_counts_while_its_run_is_stuck(sim):
    async def report(run):
        await trio.sleep_forever()

    options = {"middleware": [m := Metrics()], "config": Config(stuck_after=4)}
    node = await sim.start("a", store="app.db", **options)
    job = node.once("report", report)
    await trio.sleep(3)
    assert total(m, "jobs_stuck") == 0
    await trio.sleep(6)
    assert total(m, "jobs_stuck") == 1
    job.cancel()
    await trio.sleep(1)
    assert total(m, "jobs_stuck") == 0
