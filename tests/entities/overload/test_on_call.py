"""Metrics, `top`, `tasks` and the dashboard show queued tasks and refused calls."""

from contextlib import suppress

import pytest
import trio

from clusterkit.errors import CallTimeout
from clusterkit.metrics import Metrics
from clusterkit.node.overview.figures import Figures
from clusterkit.node.overview.overview import overview_of
from clusterkit.node.overview.serialization import from_plain, to_plain
from clusterkit.node.overview.snapshot import Snapshot
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.batches import counts, groups, tasks
from tests.durable.tasks.sagas import once
from tests.entities.overload.mailers import IDLE, Mailers
from tests.fronts.web.dashboard.pages import Page, top
from tests.operation.metrics.samples import total


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


@pytest.mark.parametrize("pause", [0, 2 * IDLE])
@once
async def test_queued_tasks_are_counted_listed_and_cancelled(sim, pause):
    world, metrics = Mailers(sim, max_tasks=1), Metrics()
    node = await world.start(middleware=[metrics])
    await world.post(["first", *"xyz"], 50)
    await trio.sleep(pause)
    assert total(metrics, "tasks_queued", kind="mail") == 3
    assert "tasks 1 running, 3 queued, 0 waiting" in await top(node)
    cards = await Page(node).cards(entities="")
    assert "1 running 3 queued 0 waiting" in cards["tasks"]
    assert "3 tasks mail send queued" in cards["tasks"]
    found = await groups(node)
    assert counts(found) == [("running", 1), ("queued", 3)]
    await tasks(node, "cancel", group=found[1]["group"], yes=True)
    await world.finish(60)
    assert world.begun == ["first"]
    assert total(metrics, "tasks_queued", kind="mail") == 0


@once
async def test_a_node_that_refuses_calls_is_marked_until_it_recovers(sim):
    world, metrics = Mailers(sim), Metrics()
    node = await world.start(middleware=[metrics])
    caller = await sim.start("b", seeds=[node.address])
    await sim.converged()

    async def ask():
        with suppress(CallTimeout):
            await caller.entity(world.cls, "hot").within(2).call(world.cls.block, 0.2)

    async def load():
        async with trio.open_nursery() as calls:
            while True:
                calls.start_soon(ask)
                await trio.sleep(0.05)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(load)
        await trio.sleep(8)
        assert "overloaded: refuses 1" in await top(caller)
        cards = await Page(caller).cards(entities="")
        assert "overloaded: refuses 1" in cards["members"]
        nursery.cancel_scope.cancel()
    assert total(metrics, "messages_refused_total", reason="overload") > 50
    await trio.sleep(20)
    assert "overloaded" not in await top(caller)


@once
async def test_a_report_without_its_optional_keys_counts_as_calm(sim):
    world = Mailers(sim)
    plain = to_plain(await overview_of(await world.start()).snapshot(None))
    report = plain["members"][0]["report"]
    del report["overload_rate"], report["kinds"][0]["queued_tasks"]
    snapshot = from_plain(Snapshot, plain)
    assert snapshot.members[0].report.overload_rate == 0
    assert ("queued", 0) in [f[1:3] for f in Figures(snapshot).subjects["tasks"]]
