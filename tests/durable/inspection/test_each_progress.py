"""What `tasks`, `show` and the timeline say about a saga in `run.each`."""

from functools import partial

import pytest
import trio

from clusterkit import Config
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks import listing
from clusterkit.inspection.tasks.queries import count_finished
from tests.durable.inspection.imports import BUGS, Import, Sheet, submit
from tests.durable.inspection.listing import shown, start, typed
from tests.durable.tasks.sagas import once

PLANS = {
    "n33": "outage",
    "n34": "bug of the child",
    "n35": "queued child",
    "n36": "lines",
    "n37": "child",
}
LINES = [
    "documents: 12 of 2,000 done, 30 in progress, 4 of them failing",
    "documents/36/lines: 1 of 7 done, 2 in progress, 1 of them failing",
    "item documents/34: its child at sheet/a/34 is stuck",
    "item documents/33 is retrying",
    "item documents/35: its child at sheet/a/35 is retrying",
    "item documents/36/lines/1 is retrying",
]


async def started(sim, seconds=5, config=None, **options):
    node = await start(sim, "a", entities=[Import, Sheet], config=config or Config())
    await submit(node, **options)
    await trio.sleep(seconds)
    return node


async def listed(sim):
    [task] = (await typed(sim, "tasks list --of import/a"))["tasks"]
    return task


async def timeline(node, id_):
    return await ask(node._runtime, "timeline", "import/a", {"id": id_})


@once
async def test_each_command_counts_the_items_and_names_the_failing_ones(sim):
    node = await started(sim, **PLANS)
    for line in ("tasks", "tasks list", "tasks --failed", "show import/a"):
        text = await shown(sim, line)
        assert [one for one in LINES if one not in text] == [], line
    assert "waits for child read of sheet/a/34, which is stuck" in text
    task = await listed(sim)
    counts = {"total": 2000, "done": 12, "unfinished": 30}
    assert task["each"][0] == {"name": "documents", **counts, "failing": 4}
    assert task["failing_items"][0] == {
        "name": "documents/34",
        "step": "documents/34/read",
        "state": "stuck",
        "child": {"entity": "sheet/a/34", "name": "read"},
    }
    steps = {s["name"]: s for s in (await timeline(node, task["id"]))["steps"]}
    assert steps["documents"]["progress"] == counts
    children = {name: s.get("child_state") for name, s in steps.items() if s["child"]}
    assert children == {
        "documents/34/read": "stuck",
        "documents/35/read": "retrying",
        "documents/37/read": None,
    }
    assert "private typo" not in str(task) + str(steps)


@once
async def test_the_step_of_a_task_is_an_items_and_a_retry_reaches_it(sim):
    await started(sim, window=2, n13="outage")
    task = await listed(sim)
    assert (task["step"]["name"], task["step"]["failures"]) == ("documents/13/ask", 1)
    await typed(sim, "tasks retry --of import/a")
    await trio.sleep(1)
    assert (await listed(sim))["step"]["failures"] == 2


@once
async def test_a_task_keeps_its_group_while_its_items_change(sim):
    await started(sim, window=1, n12="slow")
    before = await listed(sim)
    await trio.sleep(60)
    after = await listed(sim)
    assert [t["step"]["name"] for t in (before, after)] == [
        "documents/12/rest",
        "documents/13/rest",
    ]
    assert (after["state"], after["group"]) == ("waiting", before["group"])


@once
async def test_more_failing_items_than_a_list_reads_are_counted(sim, monkeypatch):
    await started(sim, **{f"n{n}": "outage" for n in range(12, 40)})
    task = await listed(sim)
    assert (task["each"][0]["failing"], len(task["failing_items"])) == (28, 5)
    monkeypatch.setattr(listing, "MAX_STEPS", 0)
    [call] = (await listed(sim))["each"]
    assert (call["done"], call["failing"]) == (12, None)


@once
async def test_deleted_steps_count_when_a_list_asks_whether_a_saga_has_gone_on(sim):
    node = await started(sim, done=12, window=2)
    count = partial(count_finished, "import", "a", (await listed(sim))["id"])
    assert await node.store.database().read_in_background(count) == 12 + 2


@pytest.mark.parametrize("bug", BUGS)
@once
async def test_a_bug_is_shown_with_its_item(sim, bug):
    await started(sim, 100, n13=bug)
    text = await shown(sim, "tasks")
    assert "documents: 12 of 2,000 done, 30 in progress, 1 of them failing" in text
    assert "item documents/13 is stuck" in text


@pytest.mark.parametrize("end", ["cancel", "failure", "caught failure", "return"])
@once
async def test_a_call_that_has_ended_is_one_step_with_its_counts(sim, end):
    options, counts = {"window": 40}, "12 of 2,000 done, 40 unfinished"
    if end == "return":
        options, counts = {"total": 13, "n12": "slow"}, "13 of 13 done"
    elif end != "cancel":
        options["n13"] = "refusal"
    name = "tolerant" if end == "caught failure" else "documents"
    node = await started(sim, name=name, **options)
    id_ = (await listed(sim))["id"]
    await trio.sleep(56)
    if end == "cancel":
        await typed(sim, "tasks cancel --of import/a --yes")
    for _ in ("while the saga sleeps, if it still runs", "after its end"):
        await trio.sleep(1)
        task = await timeline(node, id_)
        [call] = [step for step in task["steps"] if "/" not in step["name"]][:1]
        assert (call["name"], call["verb"]) == (name, "each")
        assert call["seconds"] == pytest.approx(60, abs=2)
        assert "each" not in task
        states = {step["name"]: step["state"] for step in task["steps"]}
        assert [name for name in states if name.endswith(("/", ")"))] == []
        assert (states.get(f"{name}/13/check") == "rejected") == ("failure" in end)
        assert "result" not in call
        assert f"{name}: {counts}\n" in await shown(sim, "show import/a") + "\n"
        if "outcome" in task:
            break
        await typed(sim, "tasks cancel --of import/a --yes")
    assert "outcome" in task


@once
async def test_a_password_in_a_name_and_hidden_errors_stay_hidden(sim):
    name, config = "ftp://ann:sesame@files", Config(show_values=False)
    node = await started(sim, config=config, name=name, **PLANS)
    task = await listed(sim)
    assert task["each"][0]["failing"] == 4
    views = task, await typed(sim, "show import/a"), await timeline(node, task["id"])
    assert "sesame" not in str([task, views[1]["steps"], views[2]])
    assert "private" not in str([task, views[1]["steps"], views[2]])
