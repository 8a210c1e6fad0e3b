"""What the commands, the dashboard and an erasure know of waiting runs."""

# ruff: noqa: F811 - the fixtures

from functools import partial

import pytest
import trio

from clusterkit import DurableEntity, NoSuchRun, Rejected, call, saga
from clusterkit.inspection.sender import ask
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.diaries import once
from tests.durable.kept_stores import until_rows
from tests.durable.runs.tills import Tills, first_waits
from tests.fronts.web.dashboard.clusters import OPERATOR
from tests.fronts.web.dashboard.pages import Page, follow
from tests.operation.cli.conftest import cli, home, start_node  # noqa: F401


@pytest.mark.parametrize("of", [None, "till", "till/b"])
@pytest.mark.parametrize("limit", [1, 3, 4])
@once
async def test_pages_list_each_run_once_and_in_order(sim, limit, of):
    tills, wanted = await Tills(sim, first_waits).deploy(), []
    for key in "abc":
        runs = await tills.post(0, 1, 2, key=key)
        await tills.do(["x", 0], ["x", 1], 3, key=key)
        if of != "till/b" or key == "b":
            wanted += [(key, run) for run in (*runs, "x", "x", "")]
    listed, after = [], None
    while after or not listed:
        page = await tills.tasks(of=of, limit=limit, after=after)
        listed, after = listed + page["tasks"], page["after"]
    assert [(one["key"], one["task_key"]) for one in listed] == wanted
    assert {one["state"] for one in listed} == {"waiting"}


@once
async def test_a_run_keeps_its_id_and_its_key_from_its_line_to_its_outcome(sim):
    async def script(till, run, n):
        await first_waits(till, run, n)
        await run.step("check", check, n)

    async def check(n) -> None:
        if n in (1, 2):
            raise Rejected("no")

    tills = await Tills(sim, script).deploy()
    keys = await tills.post(0, 1, 2, 3)
    ids = [one["id"] for one in await tills.listed()]
    timeline = lambda n: ask(tills.node._runtime, "timeline", "till/k", {"id": ids[n]})  # noqa: E731
    shown = await timeline(1)
    assert (shown["state"], shown["task_key"], shown["steps"]) == (
        "waiting",
        keys[1],
        [],
    )
    assert await tills.tasks("cancel", of="till/k", id=ids[3]) == {
        "action": "cancel",
        "changed": 1,
    }
    assert await tills.result(keys[3]) == "Cancelled"
    await tills.do(["opener", -1])
    await trio.sleep(1)
    failed = (await tills.tasks(failed=True))["outcomes"]
    assert [(one["id"], one["task_key"]) for one in failed] == [
        *zip(ids, keys, strict=True)
    ][1:3]
    assert [step["name"] for step in (await timeline(1))["steps"]] == ["check"]


@once
async def test_the_dashboard_shows_waiting_runs_as_a_group_and_cancels_them(sim):
    compiled_templates()  # a thread would compile them, while virtual time runs on
    tills = await Tills(sim, first_waits).deploy()
    keys, page = await tills.post(0, 1, 2, 3), Page(tills.node)
    await trio.sleep(5)
    group = await follow(page, {"entities": ""}, "3 tasks")
    timeline = await page.html(**await follow(page, group, "pay"))
    assert keys[1] in timeline
    send = partial(page.client.post, "/ui/tasks", headers=OPERATOR)
    order = {"kind": "till", "group": group["group"]}
    rows = (await send(json=order | {"action": "list", "after": None})).json()["rows"]
    tasks = [[row["key"], row["id"]] for row in rows]
    await send(json=order | {"action": "cancel", "tasks": tasks})
    assert [one["task_key"] for one in await tills.listed()] == keys[:1]


class Hook(DurableEntity[list[int]], kind="hook"):
    @saga(public=True, queue=True)
    async def deliver(self, run, n: int) -> int:
        await run.update("begin", lambda: self.state.append(n))
        await run.sleep("wait", 600 * (n > 1))
        return n

    @call
    def begun(self) -> list[int]:
        return self.state


class Renamed(DurableEntity[list[int]], kind="hook"):
    @saga(public=True, queue=True)
    async def deliver(self, run) -> int:
        return 0


async def test_the_commands_count_each_run_once(store_url, start_node, cli):
    async with start_node("foo", store=store_url, entities=[Hook]) as node:

        async def command(*words, **options):
            return await cli("-p", node.port, *words, **options)

        hook, other = node.entity(Hook, "a"), node.entity(Hook, "b")
        keys = [await hook.post(Hook.deliver, n) for n in range(5)]
        assert await hook.result(Hook.deliver, key=keys[1]) == 1
        await until_rows(node, 2, "select 1 from ck_task where id < 0")
        text = (await command("tasks", "list", "--of", "hook/a", terminal=True)).out
        assert all(f"deliver[{key}]" in text for key in keys[2:]), text
        shown = (await command("show", "hook/a")).data
        assert sorted(one["task_key"] for one in shown["outcomes"]) == sorted(keys[:2])
        checked = (await command("entity", "check", "hook", f"{__name__}:Hook")).data
        assert (checked["tasks"], checked["results"]) == (3, 2)
        refused = await command("entity", "check", "hook", f"{__name__}:Renamed")
        assert (refused.out + refused.err).count("task deliver") >= 3
        erased = (await command("entity", "delete", "hook/a", "--yes")).data
        assert (erased["tasks"], erased["outcomes"]) == (3, 2)
        with pytest.raises(NoSuchRun):
            await hook.result(Hook.deliver, key=keys[4])

        for n in range(2, 62):  # more than one batch
            await other.post(Hook.deliver, n)
        await until_rows(node, 59, "select 1 from ck_task where id < 0")
        done = await command("tasks", "cancel", "--of", "hook/b", "--all", "--yes")
        assert done.data["changed"] == 60
        await until_rows(node, 0, "select 1 from ck_task")
        assert await other.call(Hook.begun) == [2]
