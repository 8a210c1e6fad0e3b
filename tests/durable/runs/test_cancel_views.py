"""What operators see of a saga that is asked to end."""

from contextlib import suppress

import pytest
import trio

from clusterkit import StepFailed
from clusterkit.cli.output.tables import Style
from clusterkit.cli.output.tasks import tasks_text
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.failures.releases import DAY
from tests.durable.runs.scenes import Scene
from tests.durable.tasks.sagas import once
from tests.fronts.web.dashboard.pages import Page


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


@pytest.mark.parametrize("task", ["parent", "plain"])
@once
async def test_an_asked_saga_shows_that_and_the_child_that_it_waits_for(sim, task):
    async def parent(entity, run):
        async with run.timeout("limit", DAY):
            await run.sleep("first", 0.1)
            await entity.start_child(run)

    async def child(_, run):
        with suppress(StepFailed):
            await run.sleep("long", DAY)
        await run.sleep("undo", DAY)

    await (scene := Scene(sim)).begin(parent, child, task)
    await trio.sleep(1)
    assert not any(one["asked"] for one in (await scene.listed()).values())
    await scene.cancel()
    await trio.sleep(6)
    listed, is_asked = await scene.listed(), task == "parent"
    assert [(listed[key]["state"], listed[key]["asked"]) for key in "cp"] == [
        ("waiting", True),
        ("waiting" if is_asked else "cancelled", is_asked),
    ]
    text = tasks_text(await scene.tasks(), Style(False, None))
    assert text.count("waiting (parked, asked to end)") == 1 + is_asked
    assert "job/p: c: waits for child child of job/c" in text

    page = Page(scene.node)
    for key in "cp":
        choices = {"entities": "job", "key": key}
        for more in {}, {"task": str(listed[key]["id"])}:
            html = await page.html(**choices, **more)
            html = html.partition("<dialog")[0]  # that has the words for any task
            assert ("asked to end" in html) == listed[key]["asked"]
            assert key == "c" or "job/c" in html
