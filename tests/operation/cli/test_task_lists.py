"""Which lists each form of `tasks` reads from a simulated node, and what it returns."""

from functools import partial
from types import SimpleNamespace

import pytest
import trio

from clusterkit.cli.errors import UsageError
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.entities import failures
from clusterkit.errors import ConfigError
from clusterkit.inspection.tasks import groups as lists
from tests.durable.inspection.batches import begin, cluster, counts, once, send
from tests.durable.inspection.guards import RULES, Guard

TEXT, JSON = (SimpleNamespace(as_json=is_on, note=print) for is_on in (False, True))


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(lists, "PAGE", 2)
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 3600.0)


async def tasks(node, output=TEXT, **values):
    return await carry_out_tasks(partial(send, node), values, output)


async def test_options_that_do_not_fit_are_wrong_usage():
    for name in "limit", "after", "group":
        with pytest.raises(UsageError, match=f"^--{name} does not apply to groups"):
            await tasks(None, action="groups", **{name: 1})
    with pytest.raises(UsageError, match="--all needs --of"):
        await tasks(None, action="cancel", all=True)


@once
async def test_a_terminal_gets_groups_and_up_to_ten_tasks(sim):
    web = await cluster(sim)
    await begin(web, "a", "order", 4)
    await begin(web, "b", "reject", 6)
    few = (await tasks(web, failed=True))["list"]
    assert (len(few["tasks"]), len(few["outcomes"])) == (4, 6)
    await begin(web, "c", "reject", 1)
    many = await tasks(web, failed=True)
    assert counts(many["groups"]) == [("retrying", 4), ("failed", 7)]
    assert "list" not in many
    for values in (
        {"output": JSON},
        {"action": "list"},
        {"limit": 5},
        {"after": "payments/a/1"},
        {"of": "payments/a", "id": 1},
    ):
        assert (await tasks(web, **values))["action"] == "list"


@once
async def test_only_text_repeats_the_filters(sim):
    groups = partial(tasks, await cluster(sim), action="groups")
    values = {"of": "payments/a", "id": 1, "parent": "b/c", "waits_for": "smtp"}
    assert (await groups())["filters"] == ""
    assert (await groups(**values, active=True))["filters"] == (
        " --of payments/a --id 1 --parent b/c --waits-for smtp --active"
    )
    assert await groups(JSON, **values) == {
        "action": "groups",
        "groups": [],
        "more": False,
        "all": False,
        "refused": [],
        "unanswered": [],
    }


@once
async def test_the_pages_of_a_group_are_full_and_the_last_has_no_cursor(sim):
    web = await cluster(sim)
    for how in "order", "hang", "reject", "fine":
        await begin(web, how, how, 4)
    found = (await tasks(web))["groups"]
    assert len(found) == 4
    for group in found:
        name = "outcomes" if group["state"] == "failed" else "tasks"
        for sizes in [2, 2], [3, 1], [4]:
            values, keys = {"group": group["group"], "limit": sizes[0]}, []
            for size in sizes:
                page = await tasks(web, **values)
                assert len(page[name]) == size
                keys += [row["task_key"][-1] for row in page[name]]
                values["after"] = page["after"]
            assert (keys, page["after"]) == ([*"0123"], None)


@once
async def test_an_overview_reads_no_more_pages_than_it_counts(sim, monkeypatch):
    async def ask(values):
        pages.append(await send(web, values))
        return pages[-1]

    web, pages = await cluster(sim), []
    await begin(web, "a", "order", 3)
    await begin(web, "b", "reject", 5)
    for most, ended, reads in (2, 2, 5), (3, 4, 6), (5, 5, 7):
        monkeypatch.setitem(lists.SAMPLE, lists.ENDED, most)
        pages.clear()
        data = await carry_out_tasks(ask, {"action": "groups", "failed": True}, JSON)
        assert counts(data["groups"]) == [("retrying", 3), ("failed", ended)]
        assert (data["more"], len(pages)) == (ended < 5, reads)


@once
async def test_a_refusal_on_many_pages_is_told_once(sim):
    web = await cluster(sim, middleware=[Guard(RULES["key"])])
    await begin(web, "ann", "order", 3)
    data = await tasks(web, action="groups", all=True)
    assert [each["kind"] for each in data["refused"]] == ["payments"]
    assert (data["groups"], data["all"]) == ([], True)


@once
async def test_failed_narrows_a_group_of_running_tasks(sim):
    web = await cluster(sim)
    await begin(web, "a", "hang", 1)
    [group] = (await tasks(web))["groups"]
    assert (await tasks(web, group=group["group"], failed=True))["tasks"] == []


@once
async def test_the_commands_that_active_groups_suggest_spare_parked_tasks(sim):
    web = await cluster(sim)
    await begin(web, "parked", "order", 1)
    await sim.skip(1200)
    await begin(web, "active", "order", 2)
    [group] = (await tasks(web, active=True))["groups"]
    suggested = partial(tasks, web, group=group["group"], active=True)
    assert [row["key"] for row in (await suggested())["tasks"]] == ["active"] * 2
    assert (await suggested(action="retry"))["changed"] == 2
    await trio.sleep(1)
    assert (await suggested(action="cancel", yes=True))["changed"] == 2


@once
async def test_active_fits_neither_ended_tasks_nor_all_failing_ones(sim):
    web = await cluster(sim)
    for values in (
        {"group": "e00000000"},
        {"action": "groups", "failed": True},
        {"action": "retry", "of": "payments", "all": True},
    ):
        with pytest.raises(ConfigError, match="either --failed or --active"):
            await tasks(web, active=True, **values)


@pytest.mark.parametrize(
    ("letter", "flags"),
    [("f", [{"failed"}, {"active"}]), ("a", [{"active"}]), ("w", [set()])],
)
async def test_a_group_is_sought_in_the_shortest_list_that_has_it(letter, flags):
    async def ask(values):
        sent.append({name for name, value in values.items() if value is True})
        return {"tasks": [], "refused": [], "unanswered": [], "after": None}

    sent = []
    await carry_out_tasks(ask, {"group": f"{letter}00000000"}, JSON)
    assert sent == flags
