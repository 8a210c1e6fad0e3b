"""What `tasks`, `show` and the timeline say that a task does now."""

import re
from functools import partial
from pathlib import Path

import pytest
import trio

from clusterkit import Config, DurableEntity, Limit, Rejected, saga
from clusterkit.cli.errors import UsageError
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.errors import BadArguments, ClusterError
from clusterkit.inspection.sender import ask
from clusterkit.inspection.tasks import listing as task_list
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.inspection.tasks.views import with_run
from clusterkit.metrics import Metrics
from clusterkit.sagas.task_state import LiveRun
from clusterkit.store.tasks.record_rows import Parent
from clusterkit.store.tasks.step_rows import LAST_FAILURES
from clusterkit.text.tasks import (
    FAILING_STATES,
    OPEN_STATES,
    OUTCOMES,
    STEP_OUTCOMES,
    TASK_STATES,
)
from clusterkit.web.dashboard.notation import tone
from clusterkit.web.dashboard.renderer import compiled_templates
from tests.durable.inspection.listing import DB, shown, start, typed
from tests.durable.tasks.families import Family, nap
from tests.durable.tasks.sagas import DAY, Saga, on_both_loops, once
from tests.fronts.web.dashboard.pages import Page
from tests.operation.cli.listings import Guard, eventually
from tests.operation.metrics.samples import samples, total
from tests.store.nodes import node_with

SMTP = Limit("smtp", concurrency=1)


def fail() -> None:
    raise OSError("no route")


FAILING_LINE = f"{__file__}:{fail.__code__.co_firstlineno + 1}"[-100:]


async def hang() -> None:
    await trio.sleep_forever()


class Mail(DurableEntity[int], kind="mail"):
    @saga(public=True, grace=0.01)
    async def fan_out(self, run, keys: list[str]) -> None:
        async def child(key):
            try:
                await run.child(key, self.node.entity(Mail, key), Mail.send)
            except Rejected:
                await run.sleep("regret", DAY)

        async with trio.open_nursery() as nursery:
            for key in keys:
                nursery.start_soon(child, key)

    @saga(public=True, undo=False, grace=0.01)
    async def send(self, run) -> None:
        if self.key == "bad":
            raise Rejected("no address")
        await run.step("smtp", hang, limit=SMTP)


async def begun(sim, script, keys="k", hosts="a", *, node=(), **options):
    order = Saga(script, grace=0.01, **options)
    for host in hosts:
        order.node = await start(sim, host, entities=[order.cls], **dict(node))
    for key in keys:
        await order.call("begin", key=key)
    return order


async def listed(sim, options=""):
    return (await typed(sim, f"tasks list {options}"))["tasks"]


@on_both_loops
@pytest.mark.parametrize("verb", ["step", "update"])
@once
async def test_a_hung_step_has_its_name_and_age_on_any_host(sim, loop, verb):
    async def slow() -> None:
        await order.sleep(20)

    async def script(_, run):
        await run.sleep("first", 2)
        await getattr(run, verb)("summarize", slow)

    order = await begun(sim, script, "klmnop", "ab", loop=loop)
    await trio.sleep(4)
    revisions = partial(sim.store(DB).execute, "select key, version from ck_state")
    before = revisions()
    await trio.sleep(8)
    tasks = await listed(sim)
    assert {task["node"] for task in tasks} == {"a", "b"}
    for task in tasks:
        assert (task["state"], task["step"]) == ("running", None)
        assert task["running"]["name"] == "summarize"
        assert 9.5 < task["running"]["age"] < task["age"] - 1.9
    assert re.search(r"running .*summarize .* 1\d s", await shown(sim, "tasks list"))
    assert re.search(r"summarize +running .* s ", await shown(sim, "show order/k"))
    assert revisions() == before


@pytest.mark.parametrize("fault", ["slow", "dead"])
@once
async def test_a_host_without_an_answer_leaves_the_list_whole(sim, fault):
    await begun(sim, lambda _, run: run.step("x", hang), "klmnop", "ab")
    await trio.sleep(1)
    if fault == "slow":
        sim.pause("b")
    else:
        await sim.crash("b", silent=True)
    data = await typed(sim, "tasks list")
    assert [task["state"] for task in data["tasks"]] == ["running"] * 6
    answered = {task["node"] for task in data["tasks"] if task["running"]}
    assert answered == {"a"}
    assert set(data["unanswered"]) == {"b"}
    assert "b: down or silent" in await shown(sim, "tasks list")
    if fault == "slow":
        sim.resume("b")


@once
async def test_a_slow_host_does_not_hide_its_kind_from_a_node_without_it(sim):
    await start(sim, "a")
    await begun(sim, lambda _, run: run.step("x", hang), "klmnop", "bc")
    for _ in range(4):
        await trio.sleep(5)
        sim.pause("b")
        assert len(await listed(sim)) == 6
        sim.resume("b")


@once
async def test_an_error_is_present_until_a_try_succeeds(sim):
    async def charge() -> None:
        if is_down:
            fail()
        await trio.sleep(5)

    async def script(_, run):
        await run.step("charge", charge)
        await run.sleep("rest", DAY)

    is_down = True
    await begun(sim, script)
    await trio.sleep(20)
    for line in ("tasks list", "show order/k"):
        text = await shown(sim, line)
        assert "charge: OSError: no route, at " in text
        assert FAILING_LINE in text
    is_down = False
    await typed(sim, "tasks retry --of order/k")
    await trio.sleep(1)
    [task] = await listed(sim)
    assert (task["state"], task["step"]["error"]) == ("retrying", "OSError: no route")
    assert task["running"]["earlier_error"] == "OSError: no route"
    for state in ("running", "done"):
        assert ("OSError" in await shown(sim, "tasks list")) == (state == "running")
        text = await shown(sim, "show order/k")
        assert re.search(f"(?s)charge +{state}.*charge: earlier: OSError", text)
        await trio.sleep(5)


@pytest.mark.parametrize("hung_try", [1, 2])
@once
async def test_a_hung_branch_and_a_failing_one_both_show(sim, hung_try):
    async def script(_, run):
        async def late() -> None:
            await (hang if run.try_number == hung_try else fail)()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.step, "a", late)
            await trio.sleep(1)
            await run.step("b", fail)

    await begun(sim, script)
    await trio.sleep(10)
    text = await shown(sim, "tasks list")
    assert re.search(r"(?s)retrying +[ab] .*b: OSError.*a: running for \d+ s", text)


@once
async def test_middleware_hides_a_running_step(sim):
    guard = Guard()
    options = {"middleware": [guard]}
    order = await begun(sim, lambda _, run: run.step("x", hang), "kl", node=options)
    await trio.sleep(1)
    guard.refused = "order/k"
    found = await ask(order.node._runtime, "live_tasks", "order/", {"keys": [*"kl"]})
    assert [key for key, *_ in found] == ["l"]


@once
async def test_children_and_waits_for_a_limit_are_found(sim):
    async def keys(options):
        return [task["key"] for task in await listed(sim, options)]

    node = await start(sim, "a", entities=[Mail])
    assert await keys("--waits-for smtp") == []
    for parent, children in {"p1": ["c"], "p": ["a", "b", "bad"]}.items():
        await node.entity(Mail, parent).post(Mail.fan_out, children)
        await trio.sleep(3)
    assert await keys("--parent mail/p") == await keys("--waits-for smtp") == [*"ab"]
    assert await keys("--waits-for smt") == []
    assert "(child c of mail/p1)" in await shown(sim, "tasks list --of mail/c")
    for options, expected in {
        "--parent mail/p": ["bad"],
        "--parent mail/p1": [],
        "--waits-for smtp": [],
    }.items():
        data = await typed(sim, f"tasks list --failed {options}")
        assert [each["key"] for each in data["outcomes"]] == expected
    with pytest.raises(ClusterError, match="needs an entity"):
        await keys("--parent mail")


@pytest.mark.parametrize("option", ["parent", "waits_for"])
async def test_a_filter_is_never_ignored(option):
    for action in "retry", "cancel":
        values = {"action": action, "of": "mail/a", option: "mail/p"}
        with pytest.raises(UsageError, match="--parent"):
            await carry_out_tasks(None, values, None)


async def test_each_engine_leads_from_a_parent_to_its_children(store_url):
    async with node_with(store_url, entities=[Mail]) as node:
        await node.entity(Mail, 'ü"').post(Mail.fan_out, ["a", "b", "bad"])
        prefix = Parent.prefix('mail/ü"')
        which = TaskFilter(None, None, parent=prefix, waits_for="smtp")
        work = partial(task_list.select, which, ("", "", 0), 9, str)
        read = partial(node.store.database().read_in_background, work)
        entity, id_, _ = (await eventually(read))[0]["parent"].values()
        timeline = partial(ask, node._runtime, "timeline", timeout=30)
        parent = await eventually(
            partial(timeline, entity, {"id": id_}), lambda t: len(t["steps"]) == 4
        )
        steps = {step["name"]: step for step in parent["steps"]}
        assert steps["bad"]["child"] == {"entity": "mail/bad", "name": "send"}
        child = await timeline("mail/bad", {"parent": [entity, id_, "bad"]})
        assert child["outcome"] == "failed"


@pytest.mark.parametrize(
    "options", [{}, {"secret": True}, {"node": {"config": Config(show_values=False)}}]
)
@once
async def test_a_timeline_has_times(sim, options, monkeypatch):
    async def script(_, run):
        def flaky() -> str:
            return "receipt" if run.try_number > 12 else fail()

        await run.sleep("rest", 2)
        await run.step("charge", flaky)
        await run.step("ship", hang)

    monkeypatch.setattr("clusterkit.entities.failures.retry_pause", lambda *_: 0.5)
    order = await begun(sim, script, **options)
    await trio.sleep(12)
    [task] = await listed(sim)
    timeline = partial(ask, order.node._runtime, "timeline", "order/k")
    found = await timeline({"id": task["id"]})
    rest, charge, ship = found["steps"]
    assert rest["end"] - rest["start"] == pytest.approx(2, abs=0.1)
    assert len(charge["failed_at"]) == LAST_FAILURES
    assert charge["end"] - charge["failed_at"][-1] == pytest.approx(0.5, abs=0.1)
    assert (ship["state"], ship["end"], found["more"]) == ("running", None, False)
    assert ship["start"] + ship["age"] == pytest.approx(found["now"], abs=0.1)
    assert ("no route" in str(found), "receipt" in str(found)) == (not options, False)

    monkeypatch.setattr(task_list, "MAX_STEPS", 2)
    cut = await timeline({"id": task["id"]})
    assert ([s["name"] for s in cut["steps"]], cut["more"]) == (
        ["charge", "ship"],
        True,
    )
    await order.call("cancel")
    await trio.sleep(1)
    ended = await timeline({"id": task["id"]})
    charge.pop("result", None)
    assert (ended["outcome"], ended["steps"][:2]) == ("cancelled", [rest, charge])
    assert await timeline({"id": 1}) is None
    for wrong in ({}, {"id": 2**63}, {"parent": ["a"]}):
        with pytest.raises(BadArguments):
            await timeline(wrong)


def test_the_manual_defines_each_state():
    page = Path(__file__).parents[3] / "docs/how-to/repair-an-entity.md"
    table = page.read_text().partition("| state | of |")[2].partition("\n\n")[0]
    rows = re.findall(r"^\| `(\w+)` \| ([^|]+)", table, re.MULTILINE)
    for of, states in {
        "task": TASK_STATES,
        "step": (*OPEN_STATES, *STEP_OUTCOMES, "cancelled", "skipped", "damaged"),
        "outcome": OUTCOMES,
    }.items():
        assert sorted(word for word, uses in rows if of in uses) == sorted(states)


@once
async def test_each_view_has_the_same_word_for_a_state(sim):
    def unstorable() -> int:
        return object()

    async def script(order, run):
        await run.until("late", lambda: False, timeout=1)
        if order.key == "waiting":
            await run.sleep("x", DAY)
        functions = {"running": hang, "retrying": fail, "held": unstorable}
        await run.step("x", functions[order.key])

    metrics = Metrics()
    options = {"middleware": [metrics]}
    order = await begun(sim, script, OPEN_STATES, is_saga=True, node=options)
    await trio.sleep(70)
    compiled_templates()
    text, page = await shown(sim, "tasks list"), Page(order.node)
    for state in OPEN_STATES:
        assert re.search(rf"order/{state} +\d+ +work +{state} ", text)
        report = await shown(sim, f"show order/{state}")
        assert re.search(rf"(?s)id \d+: {state}.* timed out .* {state} ", report)
        cards = await page.cards(entities="order", key=state)
        [card] = [each for each in cards.values() if "timed out" in each]
        assert re.search(rf"work {state} .* {state} .*late timed out", card)
    assert {tone(state) for state in FAILING_STATES} == {"warn", "bad"}
    for state in ("held", "stuck"):
        assert total(metrics, "tasks_stuck", state=state) == 1
    ends = {
        s.labels["outcome"]: s.value
        for s in samples(metrics)
        if s.name.endswith("step_ends_total")
    }
    assert ends == dict.fromkeys(STEP_OUTCOMES, 0) | {"timed_out": 5}


@once
async def test_a_timeline_has_the_step_that_a_timeout_has_cancelled(sim):
    async def script(_, run):
        with trio.move_on_after(1):
            await run.step("express", hang)
        await run.step("post", hang)

    order = await begun(sim, script)
    await trio.sleep(3)
    [task] = await listed(sim)
    found = await ask(order.node._runtime, "timeline", "order/k", {"id": task["id"]})
    states = [(step["name"], step["state"]) for step in found["steps"]]
    assert states == [("express", "cancelled"), ("post", "running")]


@once
async def test_each_running_child_of_an_entity_has_its_own_timeline(sim):
    async def script(*at):
        child = partial(family.child, *at, 60, key="j")
        names = "ftp://ann:secret@a", "ftp://ann:secret@b"
        await family.together(*(partial(child, name=name) for name in names))

    family = Family(script, nap)
    await family.start(sim)
    await trio.sleep(2)
    [(id_,)] = family.store.execute("select id from ck_task where kind = 'order'")
    timeline = partial(ask, family.node._runtime, "timeline", "job/j")
    for step in "ftp://ann:**********@a", "ftp://ann:**********@b":
        found = await timeline({"parent": ["order/k", id_, step]})
        assert found["parent"]["step"] == step
    assert (
        await timeline({"parent": ["order/k", id_, "ftp://ann:**********@c"]}) is None
    )
    family.store.execute("drop table ck_task_outcome")
    assert await timeline({"id": 1}) is None


@once
async def test_the_oldest_try_runs_beside_a_step_that_is_tried_again(sim):
    async def script(_, run):
        async def flaky() -> None:
            await hang() if run.try_number > 1 else fail()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(run.step, "old", hang)
            await run.step("flaky", flaky)

    await begun(sim, script)
    await trio.sleep(3)
    [task] = await listed(sim)
    assert (task["state"], task["running"]["name"]) == ("retrying", "old")
    assert (task["step"]["name"], task["step"]["state"]) == ("flaky", "retrying")


@once
async def test_an_outdated_word_of_a_host_yields_to_the_store(sim):
    async def script(_, run):
        await run.step("pay", order.effect, "pay")
        await run.sleep("rest", DAY)

    await (order := Saga(script)).start(sim)
    await order.parked()
    [(id_,)] = order.store.execute("select id from ck_task")
    outdated = LiveRun("a", 1.0, [("pay", "step", 1.0, 0, 0)])
    read = partial(task_list.steps_of, {id_: outdated}, "order", "k", str)
    [task], _ = await order.node.store.database().read_in_background(read)
    states = {step["name"]: step["state"] for step in task["steps"]}
    assert states == {"pay": "done", "rest": "waiting"}
    assert with_run(task, outdated)["state"] == "waiting"
