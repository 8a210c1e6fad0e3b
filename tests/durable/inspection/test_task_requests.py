"""The pages, bounds and errors of `tasks` and of the dashboard's requests for tasks."""

from functools import partial

import pytest
import trio

from clusterkit import Rejected
from clusterkit.composition.commands import tasks as command
from clusterkit.entities import failures
from clusterkit.errors import BadArguments, ConfigError, NoSuchActor
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks import dashboard_groups, groups
from tests.durable.tasks.sagas import Saga, events

from .batches import ENDS, begin, cluster, once, send
from .guards import Guard
from .listing import DB, typed
from .repairs import TOOL, key_at, request
from .task_rows import RETRYING, WAITING, add_outcome, add_task


@pytest.fixture(autouse=True)
def _long_pauses(monkeypatch):
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 3600.0)


async def prepared(sim, names="a", **options):
    """Return a node that hosts nothing, once the store has its tables."""
    await begin(web := await cluster(sim, names, **options), "first", "fine", 0)
    return web


def park(sim, step, ids, key="k", kind="payments"):
    for id_ in ids:
        add_task(sim.store(DB), id_, {"pay": step}, kind=kind, key=key, state="parked")


def ids_of(rows):
    return [row["id"] for row in rows]


async def refusal(node, error=ConfigError, **values):
    with pytest.raises(error) as caught:
        await send(node, values)
    return str(caught.value)


@once
async def test_a_full_last_page_has_no_cursor(sim):
    async def pages(**values):
        page = await send(web, values)
        rest = page["after"] and await pages(**values | {"after": page["after"]})
        rows = ids_of(page["tasks"]), ids_of(page.get("outcomes", ()))
        return [(*rows, page["after"]), *(rest or ())]

    web = await prepared(sim)
    park(sim, RETRYING, (1, 2, 3, 4), kind="order")
    for id_ in 5, 6, 7, 8:
        add_outcome(sim.store(DB), id_, key="a")
    assert await pages(limit=2) == [([1, 2], [], "order/k/2"), ([3, 4], [], None)]
    assert await pages(limit=2, failed=True) == [
        ([1, 2], [], "order/k/2"),
        ([3, 4], [5, 6], "order/a/e6"),
        ([], [7, 8], None),
    ]
    assert await pages(limit=4, failed=True) == [([1, 2, 3, 4], [5, 6, 7, 8], None)]


@once
async def test_ids_reach_from_one_to_the_largest_of_the_store(sim):
    web, largest = await prepared(sim), 2**63 - 1
    timeline = partial(request, web, "timeline", "payments/k")
    page = partial(request, web, "group_tasks", "payments/", group="w01234567")
    park(sim, WAITING, (1, largest))
    assert await page() == {"rows": [], "after": None}
    for id_, later in (1, [largest]), (largest, []):
        one = await send(web, {"of": "payments/k", "id": id_})
        rest = await send(web, {"after": f"payments/k/{id_}"})
        assert (ids_of(one["tasks"]), ids_of(rest["tasks"])) == ([id_], later)
        assert (await timeline(id=id_))["id"] == id_
        assert await page(after=["k", id_]) == {"rows": [], "after": None}
    for id_ in 0, largest + 1:
        text = await refusal(web, of="payments/k", id=id_)
        assert text == f"--id must be 1 to {largest}, not {id_}"
        with pytest.raises(BadArguments, match="the id of a task or its parent"):
            await timeline(id=id_)
    for text in "", "-1", "²", "e1", "0" * 20, largest + 1:
        assert "names no page" in await refusal(web, after=f"payments/k/{text}")
    for after in "k", ["k"], ["k", "1"], ["k", largest + 1], ["k", -1]:
        with pytest.raises(BadArguments, match="the key and the id of a task"):
            await page(after=after)


@once
async def test_a_kind_without_a_host_is_known_by_its_tasks(sim):
    web = await prepared(sim)
    park(sim, WAITING, [1], kind="order")
    park(sim, WAITING, [1])
    states = [task["state"] for task in (await send(web, {}))["tasks"]]
    assert states == ["no_host", "waiting"]
    assert await send(web, {"of": "order/other"}) == {
        "action": "list",
        "tasks": [],
        "refused": [],
        "unanswered": [],
        "after": None,
    }
    assert "odrer" in await refusal(web, NoSuchActor, of="odrer")


@pytest.mark.parametrize(
    "key",
    ["[" * 1024, '["a",1,"\\ud800"]', f'["a",{2**70},"b"]'],
    ids=["deep", "surrogate", "huge"],
)
@once
async def test_no_task_key_breaks_the_list_of_outcomes(sim, key):
    await prepared(sim)
    add_outcome(sim.store(DB), task_key=key)
    [outcome] = (await typed(sim, "tasks list --failed"))["outcomes"]
    assert outcome["task_key"][:100] == key[:100]


@once
async def test_a_refused_change_says_why_and_what_to_do(sim, caplog):
    caplog.clear()
    web = await cluster(sim)
    await begin(web, "a", "fine", 2)
    first, _ = ids_of((await send(web, {}))["tasks"])
    retry, cancel = ({"action": a, "of": "payments/a"} for a in ("retry", "cancel"))
    needs, lists = (
        "needs --of, with an entity: kind/key",
        "`tasks --of payments/a` lists",
    )
    exist = "`tasks` lists those that exist"
    for text, values in {
        f"--id {needs}": {"id": 1},
        f"cancel {needs}; or --group, or --all": {"action": "cancel"},
        "--parent needs an entity: kind/key": {"parent": "payments"},
        "give either --failed or --active": {"failed": True, "active": True},
        "say which tasks to retry: --of, with a kind or an entity": {"action": "retry"},
        f"payments/a has no task 7; {exist}": cancel | {"id": 7},
        f"payments/b has no durable task; {exist}": cancel | {"of": "payments/b"},
        f"payments/a has several tasks, so add --id or --all; {lists} them": cancel,
        f"task {first} of payments/a has nothing to retry; {lists} what is left": (
            retry | {"id": first}
        ),
        "no step of payments/a is failing; `tasks --failed` lists those that are": retry,
    }.items():
        assert await refusal(web, **values) == text
    for values, names in (
        (retry, ("active", "limit")),
        (retry | {"id": first}, ("failed", "after")),
        (cancel, ("active", "limit", "failed", "after")),
    ):
        for name in names:
            text = f"--{name} does not apply to this {values['action']}; leave it out"
            assert await refusal(web, **values, **{name: True}) == text
    done = await send(web, retry | {"of": "payments", "failed": True})
    assert done == {"action": "retry", "changed": 0}
    assert events(caplog, "task_retried") == []
    assert await send(web, cancel | {"id": first}) == {"action": "cancel", "changed": 1}
    [line] = events(caplog, "task_cancelled")
    assert (
        f"entity=payments/a action=cancel_tasks task_id={first} " in line.getMessage()
    )


@once
async def test_ten_retries_and_all_cancels_have_a_line_in_the_log(sim, caplog):
    caplog.clear()
    web = await cluster(sim)
    await begin(web, "a", "order", 12)
    tasks = [["a", id_] for id_ in ids_of((await send(web, {}))["tasks"])]
    for action in "retry", "cancel":
        done = await send(web, {"action": action, "among": "payments", "tasks": tasks})
        assert done == {"changed": 12, "failures": []}
    lines = [len(events(caplog, name)) for name in ("task_retried", "task_cancelled")]
    assert lines == [10, 12]


@once
async def test_a_retry_goes_on_past_failures_while_half_its_time_is_left(
    sim, monkeypatch
):
    monkeypatch.setattr(command, "BATCH", 2)
    guard = Guard(lambda m: m.role == "tool" and m.actor == "payments/b")
    web = await cluster(sim, middleware=[guard])
    for key, count in {"a": 3, "b": 1, "c": 2}.items():
        await begin(web, key, "order", count)
    ids = ids_of((await send(web, {}))["tasks"])
    for left, text in {
        2.5: f"5; 1 not, the first because {TOOL.name} may not use payments",
        2.4: f"2; there are more, so add --after payments/a/{ids[1]}",
    }.items():
        monkeypatch.setattr(command.TasksCommand, "_left", lambda _, left=left: left)
        found = await refusal(web, Rejected, action="retry", of="payments")
        assert found == f"tasks that are tried again: {text}"
        await trio.sleep(1)


@once
async def test_a_silent_host_fails_only_the_tasks_that_may_be_in_the_group(
    sim, monkeypatch
):
    monkeypatch.setattr(groups, "SLOW", 15)
    web = await cluster(sim, "ab")
    near, far = (key_at(web, host) for host in "ab")
    await begin(web, near, "hang", 1)
    await trio.sleep(10)
    for how in "hang", "fine", "order":
        await begin(web, far, how, 1)
    tasks = sorted((await send(web, {}))["tasks"], key=lambda task: task["id"])
    _, hung, waiting, _ = tasks
    sim.pause("b")

    async def cancel(group, tasks):
        named = [[task["key"], task["id"]] for task in tasks]
        order = {"action": "cancel", "among": "payments"}
        return await send(web, order | {"group": group, "tasks": named})

    error = {"error": "b has not said what runs there", "code": "nodedown"}
    done = await cancel(hung["group"], tasks)
    assert [each["code"] for each in done["failures"]] == ["rejected"] * 3 + [
        "nodedown"
    ]
    assert done["failures"][-1] == {"key": far, "id": hung["id"], **error}
    [left] = (await cancel(waiting["group"], [hung]))["failures"]
    assert left["error"] == "it has left the group, and goes on"
    sim.resume("b")
    assert ENDS == []


@pytest.mark.parametrize(("timeout", "seconds"), [(2, 1), (60, 1.5)])
@once
async def test_a_list_waits_briefly_for_a_host_and_not_for_parked_tasks(
    sim, timeout, seconds
):
    async def listed(**values):
        began, values = sim.now, values | {"timeout": timeout}
        page = await command.TasksCommand(a, a._runtime, TOOL, values).run()
        return page["unanswered"], round(sim.now - began, 1)

    await begin(await cluster(sim, "ab"), "busy", "hang", 1)
    park(sim, RETRYING, [1])
    add_outcome(sim.store(DB), kind="payments")
    a = sim.nodes["a"]
    sim.pause("b")
    assert await listed() == (["b"], seconds)
    assert await listed(failed=True) == ([], 0)
    with trio.fail_after(0.1):
        await request(a, "group_tasks", "payments/", group="e01234567")
    sim.resume("b")


@once
async def test_a_silent_host_has_half_the_timeout_to_admit_its_tasks(sim):
    web = await prepared(sim)
    park(sim, WAITING, (1, 2))
    sim.pause("a")
    began, page = sim.now, await send(web, {"limit": 1})
    assert (page["tasks"], page["after"]) == ([], "payments%20//0")
    assert sim.now - began == pytest.approx(2.5, abs=0.1)
    sim.resume("a")


@once
async def test_hosts_tell_the_ages_of_working_tasks_in_milliseconds(sim):
    web = await cluster(sim)
    await begin(web, "waits", "fine", 1)
    await begin(web, "works", "hang", 1)
    ages = []
    for _ in range(3):
        [(key, _, host, age, [step])] = await request(
            sim.nodes["a"], "live_tasks", "payments/", keys=["waits", "works", "absent"]
        )
        assert (key, host, *step[:2], step[3]) == ("works", "a", "parse 0", "step", 0)
        ages.append((age, step[2]))
        await trio.sleep(0.0013)
    for series in zip(*ages, strict=True):
        assert series == pytest.approx([2] * 3, abs=0.1)
        assert sorted({round(age, 3) for age in series}) == [*series]


@once
async def test_each_question_to_a_host_has_the_action_of_its_request(sim):
    web = await cluster(sim, middleware=[guard := Guard(lambda _: False)])
    await begin(web, "a", "hang", 1)
    guard.seen.clear()
    [row] = (await request(web, "task_groups", "payments/"))["rows"]
    assert row["step"] == "parse 0"
    assert {m.event for m in guard.seen if m.role == "tool"} == {"inspect:task_groups"}


@once
async def test_the_pages_of_a_group_have_each_of_its_tasks_once(sim, monkeypatch):
    monkeypatch.setattr(groups, "PAGE", 4)
    monkeypatch.setattr(dashboard_groups, "BATCH", 3)
    web = await prepared(sim)
    for id_, key in enumerate("abcdefghijkl", 1):
        park(sim, WAITING if key in "abcdgl" else RETRYING, [id_], key)
    _, waiting = (await request(web, "task_groups", "payments/"))["rows"]
    read = partial(request, web, "group_tasks", "payments/", group=waiting["group"])
    for after, *expected in (
        (None, [1, 2, 3], ["c", 3]),
        (["a", 1], [2, 3, 4], ["e", 5]),
        (["c", 3], [4, 7], ["g", 7]),
        (["g", 7], [12], None),
    ):
        page = await read(after=after)
        assert [ids_of(page["rows"]), page["after"]] == expected


@once
async def test_a_slow_store_gives_a_part_of_the_groups_in_time(sim, monkeypatch):
    monkeypatch.setattr(groups, "PAGE", 1)
    web = await prepared(sim)
    park(sim, RETRYING, range(11, 31))
    read = partial(ask, web._runtime, name="payments/", timeout=8)

    async def counts():
        found = await read("task_groups")
        return [(row["count"], row["more"]) for row in found["rows"]], found["more"]

    assert await counts() == ([(20, False)], False)
    sim.store(DB).latency(0.25)
    assert await counts() == ([(11, True)], True)
    page = await read("group_tasks", arguments={"group": "f01234567"})
    assert page == {"rows": [], "after": ["k", 13]}


@once
async def test_an_overview_counts_1000_waiting_tasks_and_10000_failed_ones(sim):
    web = await prepared(sim)
    park(sim, WAITING, range(1, 1002))
    for id_ in range(1, 10_002):
        add_outcome(sim.store(DB), id_, kind="payments", key="ended")
    rows = (await request(web, "task_groups", "payments/"))["rows"]
    assert [(r["count"], r["more"]) for r in rows] == [(10_000, True), (1000, True)]


@once
async def test_a_failing_task_stays_in_its_group_during_a_new_try(sim):
    async def script(_, run):
        async def pay() -> None:
            if run.try_number == 1:
                raise OSError
            await trio.sleep_forever()

        await run.step("pay", pay)

    await (order := Saga(script, grace=0.01)).start(sim)
    await trio.sleep(1)
    [task] = (await send(order.node, {}))["tasks"]
    batch = {"group": task["group"], "tasks": [["k", task["id"]]], "action": "retry"}
    by_command = partial(send, order.node, batch | {"among": "order"})
    by_page = partial(request, order.node, "repair_group", "order/", **batch)
    for retry in by_command, by_command, by_page:
        assert await retry() == {"changed": 1, "failures": []}
        await trio.sleep(1)
        [tried] = (await send(order.node, {}))["tasks"]
        assert (tried["group"], tried["running"]["name"]) == (task["group"], "pay")


@once
async def test_a_group_can_cancel_a_diverged_saga_but_only_its_id_retries_it(sim):
    async def script(_, run):
        await run.step("pay", order.effect, f"start {len(order.attempts)}")
        await run.sleep("rest", 3600)

    await (order := Saga(script, is_saga=True)).start(sim)
    await order.call("begin", key="l")
    await trio.sleep(30)
    first, second = (await send(order.node, {}))["tasks"]
    batch = {"group": first["group"], "tasks": [["k", first["id"]]]}
    repair = partial(request, order.node, "repair_group", "order/", **batch)
    [failure] = (await repair(action="retry"))["failures"]
    assert failure["error"].startswith("order/k has diverged")
    assert await repair(action="cancel") == {"changed": 1, "failures": []}
    retry = {"action": "retry", "of": "order/l", "id": second["id"]}
    assert await send(order.node, retry) == {"action": "retry", "changed": 1}


@once
async def test_a_task_that_a_silent_host_leaves_in_its_group_is_no_failure(sim):
    web = await prepared(sim, "ab")
    add_task(sim.store(DB), kind="payments", key=(key := key_at(web, "a")), name="gone")
    [task] = (await send(web, {}))["tasks"]
    batch = {"group": task["group"], "tasks": [[key, 1]], "among": "payments"}
    sim.pause("b")
    assert (await send(web, batch | {"action": "cancel"}))["failures"] == []
    sim.resume("b")


@once
async def test_an_outcome_is_hidden_only_when_both_clocks_say_it_has_expired(sim):
    async def shown():
        report = await typed(sim, "show payments/k")
        found = await request(web, "task_groups", "payments/")
        return (
            ids_of((await send(web, {"failed": True}))["outcomes"]),
            ids_of(report["outcomes"]),
            [group["oldest_id"] for group in found["rows"]],
            [n for n in (8, 9) if await request(web, "timeline", "payments/k", id=n)],
        )

    web = await prepared(sim)
    for id_, seconds in (8, -3600), (9, 3600):
        expires = int((sim.wall() + seconds) * 1e6)
        add_outcome(sim.store(DB), id_, kind="payments", key="k", expires=expires)
    assert await shown() == ([9],) * 4
    sim.store(DB).set_clock(40 * 86_400)
    assert await shown() == ([9],) * 4
