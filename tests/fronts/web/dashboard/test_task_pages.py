"""Groups and timelines, served by a node that has neither the classes nor the store."""

import pytest
import trio

from clusterkit import Config
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.guards import Guard
from tests.durable.tasks.sagas import DAY, Saga, events, once
from tests.fronts.web.dashboard.batch import BATCH, STEP, Batches
from tests.fronts.web.dashboard.clusters import MARKUP, OPERATOR
from tests.fronts.web.dashboard.pages import Page, follow
from tests.sim.rings import until


@pytest.fixture(autouse=True)
def _templates():
    compiled_templates()  # a thread would compile them, while virtual time runs on


async def failing(sim, **options):
    """Return a page, and the choices for a group of three and for one of its tasks."""
    front, batches = await sim.start("front"), Batches()
    options |= {"seeds": [front.address], "entities": batches.classes}
    await batches.submit(await sim.start("host", store="app.db", **options), 3)
    await until(lambda: front._runtime.router.placement.kinds)
    await trio.sleep(5)
    page = Page(front)
    group = await follow(page, {"entities": ""}, "3 tasks")
    return page, group, await follow(page, group, "read")


async def cancel(page, choices, headers=OPERATOR, **changes):
    order = {"kind": "document", "group": choices["group"]}
    listing = order | {"action": "list", "after": changes.pop("after", None)}
    found = await page.client.post("/ui/tasks", json=listing, headers=headers)
    if found.is_error:
        return found
    assert "sesame" not in found.text
    tasks = [[row["key"], row["id"]] for row in found.json()["rows"]]
    order |= {"action": "cancel", "tasks": tasks} | changes
    return await page.client.post("/ui/tasks", json=order, headers=headers)


@once
async def test_parent_and_child_link_to_each_other_also_after_their_end(sim, caplog):
    page, group, child = await failing(sim)
    parent = await follow(page, child, "batch/")
    assert parent["key"] == BATCH
    for state in ("retrying", "cancelled"):
        back = await follow(page, parent, "document/private 00")
        text = (await page.cards(**back))["timeline"]
        assert text.startswith(f"Timeline of read {state}")
        assert f"Id{child['task']} " in text
        assert STEP in text
        assert f"private error {MARKUP}" in text
        assert ("its function is local" in text) == (state == "retrying")
        assert "sesame" not in await page.html(**back)
        assert (await cancel(page, group)).json()["failures"] == []
        await trio.sleep(5)
    assert len(events(caplog, "task_cancelled")) == 3
    assert "/ui from" in caplog.text
    assert "No task is in this group" in (await page.cards(**group))["group_tasks"]
    assert await follow(page, parent | {"task": ""}, "process") == parent
    assert "no such task" in (await page.cards(**child | {"task": "7"}))["timeline"]


@once
async def test_only_operators_see_and_change_tasks_and_guards_refuse_them(sim, caplog):
    guard = Guard(lambda _: False)
    page, group, child = await failing(sim, middleware=[guard])
    views = {"entities": ""}, {"entities": "document"}, group, child
    guard.seen.clear()
    for choices in views:
        assert "private parse" not in await page.html({}, **choices)
    assert (await cancel(page, group, {})).status_code == 401
    assert [m for m in guard.seen if m.event.startswith("inspect:")] == []

    guard.rule = lambda message: message.event == "inspect:cancel_tasks"
    assert "/ui may not use" in (await cancel(page, group)).text
    guard.rule = lambda message: message.actor.startswith("document/private")
    assert "/ui may not use" in (await cancel(page, group)).text
    await trio.sleep(3)
    for choices in views:
        html = await page.html(**choices)
        assert "/ui may not use" in html
        assert "private parse" not in html
    assert not events(caplog, "task_cancelled")


@once
async def test_hidden_values_stay_hidden_and_bad_input_changes_nothing(sim, caplog):
    page, group, child = await failing(sim, config=Config(show_values=False))
    for choices in (group, child):
        assert "private error" not in await page.html(**choices)
    for name in ("action", "kind", "group", "after", "tasks", "other"):
        for value in (7, "a/b", ["k", 1 << 70], {"a": 1}):
            assert (await cancel(page, group, **{name: value})).status_code in (
                400,
                409,
            )
    for bad in ({"task": "²"}, {"first": "-1"}, {"task": "9" * 19}, {"entities": ""}):
        assert (await page.client.get("/ui", params=child | bad)).status_code == 400
    for odd in (child | {"key": ""}, child | {"key": "\0"}, group | {"group": MARKUP}):
        assert 'class="note bad"' in await page.html(**odd)
    assert "0 of all 2" in (await page.cards(**child, first="9"))["timeline"]
    assert not events(caplog, "task_cancelled", "inspection_failed")


@once
async def test_pages_share_a_slow_read_and_do_not_wait_for_it(sim):
    guard = Guard(lambda _: False)
    page, _, child = await failing(sim, middleware=[guard])
    sim.store("app.db").down(silent=True)
    guard.seen.clear()
    with trio.fail_after(2):
        for n in range(5):
            assert "Reading…" in await page.html(**child, filter=str(n))
    assert sum(m.actor.startswith("document/") for m in guard.seen) == 1
    sim.store("app.db").up()


@once
async def test_a_step_that_hangs_in_a_later_try_has_its_age_and_its_error(sim):
    async def upload() -> None:
        if await saga.effect("upload") and len(saga.calls) == 1:
            raise ConnectionError
        await trio.sleep_forever()

    saga = Saga(lambda _, run: run.step("upload", upload, timeout=DAY))
    await saga.start(sim)
    await trio.sleep(150)
    page, kind = Page(saga.node), {"entities": "order"}
    assert "retrying slow upload" in (await page.cards(**kind))["tasks"]
    group = await follow(page, kind, "1 task")
    for choices in (group, await follow(page, group, "work"), kind | {"key": "k"}):
        html = await page.html(**choices)
        assert "runs for 2 min" in html
        assert "ConnectionError" in html
    await sim.crash("a")
