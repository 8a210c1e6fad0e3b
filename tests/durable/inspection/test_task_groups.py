"""Groups of tasks, and changes of many, in a simulated cluster."""

import io
import random
import sys
from functools import partial
from types import SimpleNamespace
from uuid import UUID

import pytest
import trio

from clusterkit import Rejected
from clusterkit.cli.output.tables import Style
from clusterkit.cli.output.tasks import tasks_text
from clusterkit.cli.tasks import bulk_change
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.composition.commands.tasks import TasksCommand
from clusterkit.entities import failures
from clusterkit.errors import (
    BadArguments,
    CallError,
    ClusterError,
    ConfigError,
    NodeDown,
)
from clusterkit.inspection.tasks import (
    dashboard_groups as group_operations,
    groups as task_groups,
    listing as task_list,
)
from clusterkit.sagas import repairs as task_repairs
from tests.durable.tasks.sagas import Saga

from .batches import (
    BROKEN,
    ENDS,
    Batch,
    begin,
    cluster,
    counts,
    groups,
    once,
    send,
    tasks,
)
from .guards import RULES, Guard
from .repairs import key_at, request


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch):
    monkeypatch.setattr(task_groups, "PAGE", 3)
    monkeypatch.setattr(bulk_change, "BATCH", 2)
    monkeypatch.setattr(group_operations, "BATCH", 2)
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 3600.0)


def group_of(error, step="parse", key="k"):
    step = {"name": step, "state": "retrying", "error": error, "at": None}
    task = {"kind": "a", "key": key, "name": "t", "task_key": "", "state": "retrying"}
    return task_groups.with_groups([task | {"step": step}])[0]["group"]


def test_ids_do_not_split_a_group():
    rng = random.Random(0)

    def word():
        return "".join(rng.choices("ghjkmnqvwxyz", k=6))

    for make in (
        lambda _: rng.randrange(10 ** rng.randint(1, 12)),
        lambda _: UUID(int=rng.getrandbits(128)),
        lambda _: rng.randbytes(rng.randint(4, 16)).hex(),
        lambda _: f"cus_{word()}{rng.randrange(99)}",
        lambda _: f"{word()}@{word()}.org",
        lambda _: f"{word()}.pdf",
        lambda _: f"https://shop.example/{word()}?a={word()}",
        lambda key: key,
    ):
        found = set()
        for key in [f"{word()}-{n}" for n in range(50)] + [word()]:
            id_ = make(key)
            found.add(group_of(f"E: order {id_} not found", f"parse {id_}", key))
        assert len(found) == 1, id_


def test_causes_stay_apart():
    errors = (
        "E: HTTP 404",
        "E: HTTP 503",
        "KeyError: 'title'",
        "KeyError: 'body'",
        "Http404",
        "Http500",
        "E: no order 1",
        "E: no user 1",
    )
    steps = "parse", "s3_upload", "s3_download", "pdf/parse", "pdf/render"
    assert len({group_of(e, s) for e in errors for s in steps}) == len(errors) * len(
        steps
    )


@once
async def test_groups_name_each_cause_and_lead_to_their_tasks(sim):
    web = await cluster(sim)
    await web.entity(Batch, "parent").post(Batch.fan)
    for batch in (
        ("a", "fine", 7),
        ("b", "order", 1),
        ("c", "order", 4),
        ("d", "reject", 4),
        ("e", "hang", 1),
    ):
        await begin(web, *batch)
    await trio.sleep(task_groups.SLOW)
    await begin(web, "f", "hang", 2)
    data = await tasks(web, "groups")
    orders, users, hung, *_ = found = data["groups"]
    assert counts(found) == [
        ("retrying", 5),
        ("retrying", 2),
        ("running", 1),
        ("failed", 4),
        ("running", 2),
        ("waiting", 7),
        ("waiting", 1),
    ]
    assert (orders["step"], orders["error"]) == (
        "parse *",
        "LookupError: order * not found",
    )
    assert orders["oldest_entity"] == "payments/b"
    assert users["parents"] == [{"entity": "payments/parent", "count": 2}]
    text = tasks_text(data, Style())
    assert "payments/c (4), payments/b (1)" in text
    assert "1 running (slow)  payments work: parse 0" in text
    listing, cancel = "`tasks --group ID`", "`tasks cancel --group ID`"
    for group, commands in (
        (orders, f"{listing}, `tasks retry --group ID`, {cancel}"),
        (hung, f"{listing}, `show ENTITY`, `entity end ENTITY`, {cancel}"),
        (found[3], listing),
        (found[4], f"{listing}, `show ENTITY`, {cancel}"),
        (found[5], f"{listing}, {cancel}"),
    ):
        assert tasks_text(data | {"groups": [group]}, Style()).endswith(
            f"next: {commands}"
        )
    for group in found:
        listed, page = [], {}
        while page.get("after", True):
            after = {"after": page["after"]} if page else {}
            page = await tasks(web, "list", group=group["group"], limit=2, **after)
            listed += page["tasks"] + page.get("outcomes", [])
        assert (
            len({(t["key"], t["id"]) for t in listed}) == len(listed) == group["count"]
        )

    ENDS.clear()
    await tasks(web, "cancel", group=hung["group"])
    await tasks(web, "cancel", group=orders["group"], of="payments/b")
    assert ENDS == [("e", "cancelled"), ("b", "cancelled")]
    for action, values, why in (
        ("cancel", {"group": hung["group"]}, "no task is in"),
        ("cancel", {"group": ""}, "is no group"),
        ("cancel", {"all": True}, "needs --of"),
        ("cancel", {"group": users["group"], "limit": 1}, "does not apply"),
        ("retry", {"group": found[3]["group"]}, "have ended"),
        ("retry", {"group": found[5]["group"]}, "only `cancel`"),
    ):
        with pytest.raises(ClusterError, match=why):
            await tasks(web, action, **values)
    BROKEN.clear()
    assert (await tasks(web, "retry", group=orders["group"]))["changed"] == 4
    assert counts(await groups(web, failed=True)) == [("retrying", 2), ("failed", 4)]


@once
async def test_an_overview_reads_only_some_parked_tasks(sim, monkeypatch):
    monkeypatch.setitem(task_groups.SAMPLE, task_groups.WAITING, 3)
    web = await cluster(sim)
    await begin(web, "a", "fine", 8)
    await begin(web, "z", "order", 4)
    await sim.skip(1200)
    assert [(g["count"], g["more"]) for g in await groups(web)] == [
        (4, False),
        (3, True),
    ]
    assert counts(await groups(web, all=True)) == [("retrying", 4), ("waiting", 8)]
    rows = (await request(web, "task_groups", "payments/"))["rows"]
    assert [(g["count"], g["more"]) for g in rows] == [(4, False), (3, True)]


@once
async def test_a_task_that_wakes_between_two_reads_does_not_wait(sim, monkeypatch):
    def first_records(which, *rest):  # as read committed may return them
        return earlier.setdefault(which, records(which, *rest))

    web, earlier, records = await cluster(sim), {}, task_list.read_tasks
    BROKEN.add("bug")
    await begin(web, "bug", "hang", 1)
    await trio.sleep(30)
    with monkeypatch.context() as patch:
        patch.setattr(task_list, "read_tasks", first_records)
        assert counts(await groups(web)) == [("stuck", 1)]
        BROKEN.clear()
        await tasks(web, "retry", of="payments/bug")
        [group] = await groups(web)
    assert (group["state"], group["step"]) == ("running", "parse 0")


@pytest.mark.parametrize("fault", ["crash", "pause"])
@pytest.mark.parametrize("action", ["retry", "cancel"])
@once
async def test_a_change_outlasts_a_host(sim, fault, action, monkeypatch):
    async def fail():
        await sim.crash("b", silent=True) if fault == "crash" else sim.pause("b")

    web = await cluster(sim, "ab")
    for host in "ab":
        await begin(web, key_at(web, host), "order", 5)
        await begin(web, key_at(web, host), "user", 1)
    orders, users = await groups(web)
    BROKEN.remove("order")
    monkeypatch.setattr(sys, "stderr", terminal := io.StringIO())
    terminal.isatty = lambda: True
    done = await tasks(web, action, group=orders["group"], before_change=fail)
    assert done == {"action": action, "changed": 10}
    assert "] 0 of 10" in terminal.getvalue()
    assert await groups(web, failed=True) == [users]
    if fault == "pause":
        sim.resume("b")


@once
async def test_a_change_gives_up_without_any_host(sim):
    web = await cluster(sim)
    await begin(web, "a", "order", 3)
    with pytest.raises(Rejected, match="tried again: 0; 3 "):
        await tasks(web, "retry", of="payments", before_change=partial(sim.crash, "a"))


@once
async def test_a_cancel_spares_tasks_that_have_recovered_or_begun_since(sim):
    web = await cluster(sim)
    await begin(web, "a", "order", 3)
    await begin(web, "b", "order", 1)
    [orders] = await groups(web)
    BROKEN.clear()
    recover = partial(tasks, web, "retry", of="payments/a")
    with pytest.raises(Rejected, match="1; 3 not, the first because it has left"):
        await tasks(web, "cancel", group=orders["group"], before_change=recover)
    await trio.sleep(1)
    assert ENDS == [("b", "cancelled")]
    await begin(web, "undo", "fine", 5)
    assert (await tasks(web, "cancel", of="payments/undo", all=True))["changed"] == 5
    assert counts(await groups(web)) == [("waiting", 8)]
    for batch in None, [["b", 1]], [["a", 2**63]], ["a"]:
        with pytest.raises(ConfigError, match="keys and ids"):
            await send(web, {"action": "cancel", "among": "payments/a", "tasks": batch})


@once
async def test_refused_entities_are_neither_counted_nor_changed(sim):
    web = await cluster(sim, middleware=[Guard(RULES["key"])])
    for key in "ann", "bob":
        await begin(web, key, "order", 2)
    [orders] = await groups(web)
    assert orders["entities"] == [{"entity": "payments/bob", "count": 2}]
    with pytest.raises(Rejected, match="may not use"):
        await request(web, "task_groups", "payments/")
    with pytest.raises(Rejected, match="cancelled: 2; some of payments are left out"):
        await tasks(web, "cancel", group=orders["group"])
    assert ENDS == [("bob", "cancelled")] * 2


@once
async def test_the_operations_have_the_same_groups_and_change_only_named_tasks(sim):
    web = await cluster(sim)
    for key, how, count in ("a", "order", 7), ("b", "user", 2), ("c", "fine", 1):
        await begin(web, key, how, count)
    orders, users, _ = rows = (await request(web, "task_groups", "payments/"))["rows"]
    assert rows == await groups(web)

    async def listed(group, after=None):
        page = await request(web, "group_tasks", "payments/", group=group, after=after)
        rest = await listed(group, page["after"]) if page["after"] else []
        return [[row["key"], row["id"]] for row in page["rows"]] + rest

    named = await listed(orders["group"]) + await listed(users["group"])
    await begin(web, "late", "order", 1)
    order = {"action": "cancel", "group": orders["group"], "tasks": named}
    done = await request(web, "repair_group", "payments/", **order)
    assert (done["changed"], [each["key"] for each in done["failures"]]) == (
        7,
        ["b"] * 2,
    )
    await trio.sleep(1)
    assert ENDS == [("a", "cancelled")] * 7


@once
async def test_the_suggested_cancel_keeps_the_filters_of_the_groups(sim):
    web = await cluster(sim)
    await begin(web, "a b", "order", 1)
    values, output = {"of": "payments/a b"}, SimpleNamespace(as_json=False)
    data = await carry_out_tasks(partial(send, web), values, output)
    assert "`tasks cancel --group ID --of 'payments/a b'`" in tasks_text(data, Style())


@once
async def test_malformed_changes_are_refused(sim):
    web = await cluster(sim)
    for values, text in (
        ({"action": "pause"}, "expected list, retry or cancel"),
        ({"action": "cancel", "among": ""}, "a batch needs"),
        ({"action": "cancel", "among": "payments", "of": "cart"}, "a batch needs"),
    ):
        with pytest.raises(ConfigError, match=text):
            await send(web, values)
    for action, id_ in ("pause", 1), (["retry"], 1), ("cancel", "1"), ("cancel", True):
        with pytest.raises(BadArguments, match="the id of a task"):
            await request(web, "repair_task", action=action, id=id_)


@once
async def test_a_change_with_an_unknown_outcome_is_logged(sim, caplog):
    web = await cluster(sim)
    await begin(web, "ann", "order", 1)
    [task] = (await send(web, {}))["tasks"]
    sim.store("app.db").down()
    with pytest.raises(CallError):
        await request(web, "repair_task", action="cancel", id=task["id"])
    sim.store("app.db").up()
    [line] = (line for line in caplog.messages if "task_cancelled" in line)
    assert "outcome=unknown" in line


@once
async def test_a_retry_that_runs_out_of_time_says_where_to_go_on(sim, monkeypatch):
    monkeypatch.setattr("clusterkit.composition.commands.tasks.BATCH", 2)
    monkeypatch.setattr(TasksCommand, "_left", lambda _: 2)
    web, retry = await cluster(sim), {"action": "retry", "of": "payments"}
    await begin(web, "a", "order", 3)
    with pytest.raises(Rejected, match="again: 2; there are more") as caught:
        await send(web, retry)
    after = str(caught.value).partition("--after ")[2]
    assert (await send(web, retry | {"after": after}))["changed"] == 1


@once
async def test_the_cursor_names_no_key_of_a_refused_kind(sim):
    guard = Guard(lambda message: RULES["name"](message) and message.role == "tool")
    web = await cluster(sim, middleware=[guard])
    await begin(web, "ann", "fine", 3)
    page = await send(web, {"limit": 1})
    assert (page["tasks"], "ann" in page["after"]) == ([], False)
    assert (await send(web, {"limit": 1, "after": page["after"]}))["after"] is None


@once
async def test_a_change_of_running_tasks_needs_the_word_of_their_host(sim):
    web = await cluster(sim, "ab")
    await begin(web, key := key_at(web, "b"), "hang", 1)
    [task] = (await send(web, {}))["tasks"]
    order = {"action": "cancel", "group": task["group"], "tasks": [[key, task["id"]]]}
    sim.pause("b")
    done = await send(web, order | {"among": "payments"})
    sim.resume("b")
    [failure] = done["failures"]
    assert "has not said what runs there" in failure["error"]
    assert (await request(web, "repair_group", "payments/", **order))["changed"] == 1


@once
async def test_active_groups_leave_out_parked_tasks(sim):
    web = await cluster(sim)
    await begin(web, "a", "fine", 1)
    await sim.skip(1200)
    await begin(web, "b", "hang", 1)
    assert counts(await groups(web, active=True)) == [("running", 1)]


@once
async def test_the_text_says_what_it_leaves_out(sim):
    web = await cluster(sim)
    await begin(web, "a", "order", 1)
    data = await tasks(web, "groups")
    text = tasks_text(data | {"groups": data["groups"] * 12, "more": True}, Style())
    assert text.count("1 retrying") == 10
    assert "2 smaller groups of payments work" in text
    assert "not all parked or ended tasks are counted" in text


@once
async def test_a_change_names_the_other_entities_that_fail(sim, capsys):
    async def refuse():
        refused.extend(("payments/a", "payments/b"))

    refused = []
    web = await cluster(sim, middleware=[Guard(lambda m: m.actor in refused)])
    for key in "ab":
        await begin(web, key, "order", 1)
    with pytest.raises(Rejected, match="tried again: 0; 2 not"):
        await tasks(web, "retry", of="payments", before_change=refuse)
    assert capsys.readouterr().err.partition(": ")[0] in refused


@once
async def test_a_diverged_saga_is_retried_only_by_the_name_of_its_entity(sim):
    async def script(_, run):
        await run.step("pay", order.effect, f"start {len(order.attempts)}")
        await run.step("ship", order.effect, "ship")

    await (order := Saga(script, is_saga=True)).start(sim)
    await trio.sleep(30)
    with pytest.raises(Rejected) as caught:
        await tasks(order.node, "retry", of="order")
    assert str(caught.value) == (
        "tasks that are tried again: 0; 1 not, the first because order/k has diverged, "
        "so a step may act again; check its steps, then `tasks retry --of order/k`"
    )
    assert order.calls == ["start 1"]
    assert (await tasks(order.node, "retry", of="order/k"))["changed"] == 1
    assert ((await order.end()).outcome, order.calls) == ("done", ["start 1", "ship"])


@pytest.mark.parametrize(("outcome", "lines"), [("not sent", 0), ("unknown", 1)])
@once
async def test_a_change_over_a_broken_link_is_logged_if_it_was_sent(
    sim, caplog, monkeypatch, outcome, lines
):
    async def fail(*_):
        raise NodeDown("the next owner is down", outcome)

    web = await cluster(sim)
    monkeypatch.setattr(task_repairs, "request", fail)
    with pytest.raises(NodeDown, match="the next owner is down"):
        await request(web, "repair_task", action="cancel", id=1)
    logged = [line for line in caplog.messages if "task_cancelled" in line]
    assert ["outcome=unknown" in line for line in logged] == [True] * lines
