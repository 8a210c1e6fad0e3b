"""A host that learns of its own cut later than the others takes no task from them."""

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, saga
from tests.durable.roster.apps import STORE, Exports, once, start_ring
from tests.promises import Promise
from tests.sim.partial_mesh import DOZEN, PARTIAL, until_partial
from tests.waiting import eventually


@Promise("healthy-host-keeps-tasks")
@pytest.mark.parametrize("cut_off", ["f", "bcfgk"])
@once
async def test_the_smaller_side_of_a_partial_mesh_takes_no_task(sim, cut_off):
    """Its hosts go on seeing the members to which they have no link."""
    app = Exports(grace=600, attempts=9)
    a, *_ = await start_ring(sim, DOZEN, config=PARTIAL, **app.options)
    hosts = await app.begin(a, 30)
    healthy = {key for key, host in hosts.items() if host not in cut_off}
    await until_partial(sim)
    sim.partition([*cut_off])
    await eventually(lambda: app.restarted() >= hosts.keys() - healthy, 60)
    await trio.sleep(20)
    assert not app.restarted() & healthy
    assert await app.outcomes(a, healthy) == {"done"}


@Promise("healthy-host-keeps-tasks")
@once
async def test_a_host_that_returns_before_it_has_lost_anybody_wakes_no_moved_saga(sim):
    steps = []

    class Nap(DurableEntity[None], kind="nap"):
        idle = 1

        @saga(public=True, grace=600)
        async def take(self, run: TaskRun) -> None:
            await run.sleep("rest", 600)
            await run.step("work", self.work)

        async def work(self) -> None:
            steps.append(self.node.name)
            await trio.sleep(20)

    a, *_, e = await start_ring(sim, "abcde", entities=[Nap], store=STORE)
    key = next(k for k in map(str, range(99)) if a.owner(k, kind="nap").id == "e")
    await a.entity(Nap, key).post(Nap.take)
    await sim.skip(599)
    sim.partition(["e"])
    sim.store(STORE).down("e")
    await eventually(lambda: steps)
    assert "dead" not in {member.state for member in e.members.all()}
    sim.store(STORE).up()
    await trio.sleep(0.2)
    sim.heal()
    await a.entity(Nap, key).within(60).result(Nap.take)
    assert len(steps) == 1
