"""Cases in which a wait could go on for ever, or hold callers back."""

import pytest
import trio

from clusterkit import Config, DurableEntity, TaskRun, saga
from tests.durable.roster.apps import STORE, Exports, once, start_ring
from tests.promises import Promise
from tests.waiting import eventually


@Promise("wait-ends")
@once
async def test_hosts_that_each_run_for_five_seconds_get_past_a_dead_row(sim):
    app = Exports(attempts=9)
    [a] = await start_ring(sim, "a", **app.options)
    await app.begin(a, 1)
    await sim.crash("a", silent=True)
    for _ in range(2):
        assert not app.restarted()
        await sim.restart("a")
        await trio.sleep(5)
        await sim.stop("a")
    assert app.restarted() == {"0"}


@Promise("healthy-host-keeps-tasks")
@once
async def test_a_host_restores_the_patience_that_it_has_lost_in_a_freeze(sim):
    app = Exports()
    [a] = await start_ring(sim, "a", **app.options)
    await app.begin(a, 1)
    for _ in range(3):
        sim.pause("a")
        await sim.start("script", ring="other", **app.options)
        await trio.sleep(4.2)
        await sim.stop("script")
        sim.resume("a")
        await trio.sleep(3)
    assert await app.outcomes(a, ["0"]) == {"done"}


@Promise("wait-ends")
@pytest.mark.parametrize(("dead", "seconds_up"), [("c", 0.4), ("bc", 3)])
@once
async def test_tasks_resume_although_the_store_keeps_failing(sim, dead, seconds_up):
    app, store = Exports(attempts=9), sim.store(STORE)
    a, *_ = await start_ring(sim, "abc", **app.options)
    lost = {key for key, host in (await app.begin(a, 16)).items() if host in dead}
    assert lost
    for host in dead:
        await sim.crash(host, silent=True)
    with trio.fail_after(300):
        while not app.restarted() >= lost:
            store.down()
            await trio.sleep(6)
            store.up()
            await trio.sleep(seconds_up)


@pytest.mark.parametrize("options", [{"dead_after": 40}, {"probe_timeout": 8}])
@once
async def test_a_host_that_comes_back_without_entities_holds_no_caller(sim, options):
    app, config = Exports(), Config(**options)
    a, _ = await start_ring(sim, "ab", config=config, **app.options)
    keys = [k for k in map(str, range(400)) if a.owner(k, kind="export").id == "a"]
    await sim.crash("b")
    await sim.start("b", seeds=[a.address], config=config)
    for key in keys[:60]:
        with trio.fail_after(1):
            await app.status(a, key)
        await trio.sleep(0.2)


@once
async def test_a_simulation_skips_no_time_while_a_dead_row_is_asked(sim):
    class Bill(DurableEntity[None], kind="bill"):
        @saga(public=True)
        async def send(self, run: TaskRun) -> str:
            for name in "one", "two":
                await run.sleep(name, 86_400)
            return "sent"

    [a] = await start_ring(sim, "a", entities=[Bill], store=STORE)
    await a.entity(Bill, "1").post(Bill.send)
    await trio.sleep(1)
    await sim.crash("a", silent=True)
    a = await sim.restart("a")
    await sim.skip(2.5 * 86_400)
    assert await a.entity(Bill, "1").within(1).result(Bill.send) == "sent"


@Promise("hosts-meet-through-store")
@once
async def test_a_host_with_an_outdated_state_file_needs_no_seed(sim):
    options = Exports().options | {"config": Config(tombstone_ttl=30), "disk": True}
    a, _ = [await sim.start(name, **options) for name in "ab"]
    await eventually(lambda: a.ring.number_nodes() == 2)
    await sim.stop("b")
    await trio.sleep(60)
    b = await sim.restart("b")
    await eventually(lambda: b.ring.number_nodes() == 2)
