"""The number of an entity's tasks includes those that are not listed."""

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, TaskRun, saga
from clusterkit.cli.output.actor_report import actor_report, with_values_as_text
from clusterkit.cli.output.tables import Style
from clusterkit.inspection.tasks import listing
from tests.durable.inspection.listing import show
from tests.durable.tasks.families import Family, nap
from tests.durable.tasks.sagas import once


@once
async def test_tasks_beyond_the_listed_ones_are_counted(sim, monkeypatch):
    monkeypatch.setattr(listing, "MAX_ROWS", 2)
    family = Family(lambda *at: family.gather(*at, [60, 61, 62], key="j"), nap)
    await family.start(sim)
    await trio.sleep(2)
    read = partial(listing.steps_of, {}, "job", "j", str)
    tasks, count = await family.node.store.database().read_in_background(read)
    assert (len(tasks), count) == (2, 3)


class Line(DurableEntity[int], kind="counted_line"):
    @saga(public=True, queue=True)
    async def pause(self, run: TaskRun) -> None:
        await run.sleep("pause", 3600)

    @saga(public=True, queue=True)
    async def hang(self, run: TaskRun) -> None:
        await trio.sleep(3600)


@pytest.mark.parametrize("runs", [1, 2, 25])
@pytest.mark.parametrize(("handler", "listed"), [("pause", 1), ("hang", 0)])
@once
async def test_show_counts_the_runs_that_it_leaves_out(sim, handler, listed, runs):
    node = await sim.start("a", entities=[Line], store="app.db")
    for _ in range(runs):
        await node.entity(Line, "k").post(getattr(Line, handler))
    await trio.sleep(2)
    report, more = await show(node, "counted_line/k"), runs - listed
    assert len(report["steps"]) == listed
    assert report["more"] == ({"steps": more} if more else {})
    text = actor_report(with_values_as_text(report), Style())
    assert text.endswith(f"\n  … {more} more") if more else "more" not in text
