"""An entity that ticks and never goes idle stops only for `exit` or a deletion."""

from __future__ import annotations

from math import inf
from typing import ClassVar

import pytest
import trio

import clusterkit
from clusterkit import aio, call, create_cluster
from clusterkit.errors import Stale
from clusterkit.testing import simulated
from tests.durable.inspection.repairs import request
from tests.promises import Promise
from tests.sim.rings import until

once = simulated(seeds=[0])


@pytest.fixture
def meter():
    class Meter(clusterkit.StatefulEntity[int], kind="meter"):
        idle, period = inf, 1
        ticks: ClassVar = []
        starts: ClassVar = []
        saves = refuses = False

        def init(self):
            self.starts.append(self.key)
            if self.period:
                self.run_every(self.period, self.tick)
            if self.refuses:
                raise KeyError(self.key)

        async def tick(self):
            self.state += 1
            self.ticks.append(self.state)
            if self.saves:
                await self.save()

        @call
        def begin(self): ...

        @call
        def finish(self):
            self.exit()

    return Meter


async def begin(sim, meter):
    meter.starts.clear()  # several seeds share the class
    meter.idle, meter.period, meter.refuses = inf, 1, False
    a = await sim.start("a", entities=[meter], store="db")
    await a.entity(meter, "m").call(meter.begin)
    await trio.sleep(2.5)
    return a


async def ticks_after(meter, seconds):
    """Return how often it ticks in four seconds, after some seconds."""
    await trio.sleep(seconds)
    meter.ticks.clear()
    await trio.sleep(4)
    return len(meter.ticks)


@Promise("ticker-returns")
@pytest.mark.parametrize("has_outage", [False, True])
@once
async def test_it_ticks_after_a_restart_of_its_only_host(sim, meter, has_outage):
    await begin(sim, meter)
    await sim.stop("a")
    await sim.restart("a")
    if has_outage:
        sim.store("db").down()
        await trio.sleep(30)
        sim.store("db").up()
    assert await ticks_after(meter, 25) == 4


@Promise("ticker-returns")
@once
async def test_it_ticks_after_all_hosts_have_stopped_together(sim, meter):
    a = await begin(sim, meter)
    await sim.start("b", entities=[meter], store="db", seeds=[a.address])
    assert await ticks_after(meter, 3) == 4
    async with trio.open_nursery() as nursery:
        for name in "ab":
            nursery.start_soon(sim.stop, name)
    await sim.restart("a")
    assert await ticks_after(meter, 30) == 4


@Promise("ticker-runs-once")
@pytest.mark.parametrize("has_met", [False, True])
@once
async def test_a_host_that_is_cut_off_starts_no_second_copy(sim, meter, has_met):
    a = await begin(sim, meter)
    await sim.stop("a")
    await sim.restart("a")  # its mark must not outlast this start
    assert await ticks_after(meter, 25) == 4
    if not has_met:
        sim.partition(["a"], ["b"])
    await sim.start("b", entities=[meter], store="db", seeds=[a.address])
    await trio.sleep(3)
    sim.partition(["a"], ["b"])
    assert await ticks_after(meter, 40) == 4


@Promise("ticker-runs-once", "ticker-returns")
@once
async def test_one_of_two_unmet_hosts_takes_it_from_a_third(sim, meter):
    await begin(sim, meter)
    sim.partition(["a"], ["b"], ["c"])
    for name in "bc":
        await sim.start(name, entities=[meter], store="db")
    await trio.sleep(25)
    await sim.stop("a")
    assert await ticks_after(meter, 35) == 4


@Promise("ticker-returns")
@pytest.mark.parametrize("moves", [False, True])
@once
async def test_it_rests_after_a_failed_init_until_the_next_deploy(sim, meter, moves):
    a = await begin(sim, meter)
    meter.refuses = True
    if moves:
        await sim.start("b", entities=[meter], store="db", seeds=[a.address])
        await sim.converged()
    await sim.stop("a")
    if not moves:
        await sim.start("b", entities=[meter], store="db")
    await trio.sleep(40)
    starts = len(meter.starts)
    await trio.sleep(120)
    assert 1 < starts == len(meter.starts)  # it has tried, and rests
    await sim.stop("b")
    meter.refuses = False
    await sim.restart("b")
    assert await ticks_after(meter, 40) == 4


@once
async def test_an_exit_before_the_search_for_marks_holds(sim, meter):
    await begin(sim, meter)
    await sim.stop("a")
    b = await sim.start("b", entities=[meter], store="db", seeds=["absent@absent:1"])
    await b.entity(meter, "m").call(meter.finish)
    assert await ticks_after(meter, 60) == 0
    await sim.stop("b")
    await sim.restart("a")
    assert await ticks_after(meter, 30) == 0


@once
async def test_a_shutdown_in_an_outage_logs_that_it_leaves_no_marks(sim, meter, caplog):
    await begin(sim, meter)
    sim.store("db").down()
    await sim.stop("a")
    assert "_tickers:meter" in caplog.text


@Promise("ticker-returns")
async def test_a_real_store_keeps_only_the_live_tickers(store_url, meter):
    meter.period = 0.01
    options = {"port": 0, "cookie": "c" * 32, "entities": [meter], "store": store_url}
    async with create_cluster("a", **options) as node:
        for key in "exited", "erased", "live":
            await node.entity(meter, key).call(meter.begin)
    async with create_cluster("a", **options) as node:
        await until(lambda: len(meter.starts) == 6)
        await node.entity(meter, "exited").call(meter.finish)
        await node.erase(meter, "erased")
    meter.starts.clear()
    meter.ticks.clear()
    async with create_cluster("a", **options):
        await until(lambda: len(meter.ticks) > 2)
    assert meter.starts == ["live"]


@Promise("timer-survives-crash")
@once
async def test_it_ticks_after_failed_saves(sim, meter):
    meter.saves = True
    await begin(sim, meter)
    sim.store("db").down()
    await trio.sleep(30)
    sim.store("db").up()
    assert await ticks_after(meter, 20) == 4


@Promise("timer-survives-crash")
@once
async def test_it_ticks_after_an_operators_end_and_edit(sim, meter):
    a = await begin(sim, meter)
    await request(a, "end", "meter/m")
    assert await ticks_after(meter, 0.5) == 4
    await request(a, "write", "meter/m", data=b'{"version":1,"state":100}')
    assert await ticks_after(meter, 0.5) == 4
    assert meter.ticks[0] == 101


@pytest.mark.parametrize("tries_again", [False, True])
@once
async def test_a_refused_edit_leaves_time_for_a_second_try(sim, meter, tries_again):
    a = await begin(sim, meter)

    async def edit():
        revision = (await request(a, "read", "meter/m"))["revision"]
        await trio.sleep(30)
        given = {"state": b"100", "version": 1, "revision": revision}
        await request(a, "edit_stored", "meter/m", **given)

    with pytest.raises(Stale):
        await edit()
    if tries_again:
        await edit()
    assert await ticks_after(meter, 0.5 if tries_again else 300.5) == 4
    assert (meter.ticks[0] == 101) == tries_again


@Promise("ticker-returns")
@pytest.mark.parametrize("end", ["exit", "erase", "exit_in_outage"])
@once
async def test_an_ended_ticker_stays_stopped(sim, meter, end):
    a = await begin(sim, meter)
    if end == "exit_in_outage":
        sim.store("db").down()
    if end == "erase":
        await a.erase(meter, "m")
    else:
        await a.entity(meter, "m").call(meter.finish)
    await trio.sleep(20)
    sim.store("db").up()
    await trio.sleep(20)
    await sim.stop("a")
    await sim.restart("a")
    assert await ticks_after(meter, 20) == 0
    assert meter.starts == ["m"]


def sensors(base=clusterkit.StatefulEntity[int]):
    class Sensor(base, kind="sensor"):
        """Its key is how many timers in a row `init` sets off."""

        idle = inf
        starts: ClassVar = []

        def init(self):
            self.starts.append(self.key)
            self.send_after(10, 1)

        def handle_info(self, count):
            if count < float(self.key):
                self.send_after(10, count + 1)

        @call
        def begin(self): ...

    return Sensor


@Promise("ticker-returns")
@pytest.mark.parametrize(
    "base", [clusterkit.StatefulEntity[int], aio.Entity, aio.DurableEntity[int]]
)
@pytest.mark.parametrize("moves", [False, True])
@once
async def test_a_loop_of_init_returns_only_while_it_goes_on(sim, base, moves):
    cls = sensors(base)
    a = await sim.start("a", entities=[cls], store="db")
    for key in "2", "inf":
        await a.entity(cls, key).call(cls.begin)
    await trio.sleep(25)
    await a.entity(cls, "1").call(cls.begin)
    if moves:
        await sim.start("b", entities=[cls], store="db")
        await trio.sleep(3)
    for name in [*sim.nodes]:
        await sim.stop(name)
    for _ in range(2):  # the loop does not fire between these restarts
        cls.starts.clear()
        await sim.restart("a")
        await trio.sleep(8)
        assert cls.starts == ["inf"]
        await sim.stop("a")


@Promise("ticker-returns")
@pytest.mark.parametrize("end", ["delete", "erase"])
@once
async def test_the_loop_of_a_deleted_durable_entity_does_not_return(sim, end):
    class Probe(sensors(clusterkit.DurableEntity[int])):
        @call
        def change(self, *, deletes):
            self.state += 1
            if deletes:
                self.delete()

    a = await sim.start("a", entities=[Probe], store="db")
    await a.entity(Probe, "inf").call(Probe.change, deletes=False)
    await trio.sleep(15)
    if end == "erase":
        await a.erase(Probe, "inf")
    else:
        await a.entity(Probe, "inf").call(Probe.change, deletes=True)
    await trio.sleep(15)
    await sim.stop("a")
    Probe.starts.clear()
    await sim.restart("a")
    await trio.sleep(8)
    assert Probe.starts == []


@pytest.mark.parametrize(
    ("change", "value", "starts"),
    [("idle", 60, 1), ("period", None, 2)],
)
@once
async def test_it_comes_to_rest_in_a_release_without_endless_ticks(
    sim, meter, change, value, starts
):
    await begin(sim, meter)
    setattr(meter, change, value)
    for _ in range(2):
        await sim.stop("a")
        await sim.restart("a")
        assert await ticks_after(meter, 30) == 0
    assert len(meter.starts) == starts
