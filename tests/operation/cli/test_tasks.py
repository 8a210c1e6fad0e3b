"""The command `tasks`, and steps in `show` and `entity`, against a node in this process."""

import json
from functools import partial

import pytest
import trio

from clusterkit import Config, DurableEntity, task
from clusterkit.cli.client import Client
from clusterkit.cli.entity import check, question
from clusterkit.composition.commands import tasks as command
from clusterkit.entities import failures
from clusterkit.errors import ConfigError, Rejected
from clusterkit.inspection.tasks import listing as task_list
from clusterkit.inspection.tasks.queries import TaskFilter
from clusterkit.store.search.index_build import build
from clusterkit.store.tasks import step_rows
from clusterkit.store.tasks.indexes import FAILING_INDEX
from clusterkit.store.tasks.step_rows import Step, step_id
from tests.durable.inspection.repairs import request
from tests.hostile_text import HOSTILE, assert_is_only_text
from tests.integration.nodes import PATIENT
from tests.operation.cli.listings import Guard, both, eventually, stored_tasks
from tests.operation.cli.orders import OUTAGE, Facts, Order


class Renamed(DurableEntity[Facts], kind="order"):
    @task(durable=True)
    async def checkout(self, run, name: str, more: int):
        pass


@pytest.fixture
def engine():
    return "sqlite"


@pytest.fixture
def config():
    return {}


@pytest.fixture
def guard():
    return Guard()


@pytest.fixture
async def foo(start_node, request, engine, guard, config, monkeypatch):
    monkeypatch.setattr(check, "_checked", set())
    monkeypatch.setattr(command, "BATCH", 2)
    monkeypatch.setattr(failures, "retry_pause", lambda *_: 3600.0)
    OUTAGE[:] = ["no route to postgresql://me:sesame@db/shop"]
    async with start_node(
        "foo",
        entities=[Order],
        store=request.getfixturevalue(f"{engine}_url"),
        middleware=[guard],
        config=Config(drain_timeout=0.2, **PATIENT, **config),
    ) as node:
        yield node


async def place(node, *keys, name="approval"):
    """Start checkouts, and wait until each waits or has failed."""
    for key in keys:
        await node.entity(Order, key).call(Order.place, name)
    await eventually(
        partial(stored_tasks, node),
        lambda found: {t["key"] for t in found if t["step"]} >= set(keys),
    )


async def park(node, key):
    """End an entity as its idle time would."""
    activation = node._runtime.registry.get(f"order/{key}")
    with trio.fail_after(20):
        while not activation.is_idle():
            await trio.sleep(0.02)
    activation.close("idle")
    await eventually(
        partial(stored_tasks, node),
        lambda found: (
            all(t["parked"] for t in found if t["key"] == key)
            and not activation.is_running
        ),
    )


async def outcome(node, key):
    """Return the outcome once the task has ended, which no call has brought about."""
    await eventually(
        partial(stored_tasks, node), lambda found: all(t["key"] != key for t in found)
    )
    return await node.entity(Order, key).call(Order.outcome)


def states(data):
    return {each["key"]: each["state"] for each in data["tasks"]}


@both
async def test_it_lists_filters_and_pages(foo, at_foo):
    assert (await at_foo("tasks", terminal=True)).out == "no tasks\n"
    await place(foo, "a", "bad1", "bad2", "c")
    await foo.entity(Order, "b").call(Order.nap)
    failing = {"bad1": "retrying", "bad2": "retrying"}
    every = {"a": "waiting", "b": "running", **failing, "c": "waiting"}
    for options, expected in {
        (): every,
        ("--of", "order"): every,
        ("--active",): every,
        ("--failed",): failing,
        ("--failed", "--of", "order/bad2"): {"bad2": "retrying"},
        ("--failed", "--of", "order/a"): {},
        ("--of", "order/other"): {},
    }.items():
        found, after = [], ()
        while True:
            data = (await at_foo("tasks", *options, "--limit", 1, *after)).data
            found += states(data).items()
            if data["after"] is None:
                break
            after = "--after", data["after"]
        assert found == list(expected.items()), options
    step = (await at_foo("tasks", "--of", "order/bad1")).data["tasks"][0]["step"]
    assert step["next_try"] > step["began"]
    assert (step["name"], step["failures"]) == ("charge", 1)
    assert step["error"].startswith("ConnectionError: no route to postgresql://me:**")
    assert "until approval" in (await at_foo("tasks", terminal=True)).out


@both
async def test_retry_and_cancel_reach_running_tasks(foo, at_foo, caplog):
    await place(foo, "a", "bad1", "bad2", "bad3")
    OUTAGE.clear()
    done = await at_foo("tasks", "retry", "--of", "order", terminal=True)
    assert (done.status, done.out) == (0, "3 tasks are tried again\n")
    await eventually(
        partial(stored_tasks, foo),
        lambda found: {t["state"] for t in found} == {"waiting"},
    )
    assert (await at_foo("tasks", "cancel", "--of", "order/a")).data["changed"] == 1
    assert await outcome(foo, "a") == "cancelled"
    assert (caplog.text.count("task_retried"), caplog.text.count("task_cancelled")) == (
        3,
        1,
    )


async def test_a_cancel_of_many_reaches_the_tasks_that_it_has_counted(
    foo, at_foo, monkeypatch
):
    async def agrees(text):
        asked.append(text)
        await trio.to_thread.run_sync(on_node, place, foo, f"late{len(asked)}")
        return len(asked) == 2

    on_node = partial(
        trio.from_thread.run, trio_token=trio.lowlevel.current_trio_token()
    )
    asked, words = [], ("tasks", "cancel", "--of", "order", "--all")
    monkeypatch.setattr(question, "has_terminal", lambda: True)
    monkeypatch.setattr(question, "agrees", agrees)
    await place(foo, "a")
    assert (await at_foo(*words)).code == "declined"
    assert (await at_foo(*words)).data["changed"] == 2
    await eventually(partial(stored_tasks, foo), lambda found: len(found) == 1)
    assert (await at_foo(*words, "--yes")).data["changed"] == 1
    assert asked == ["Cancel 1 task of order?", "Cancel 2 tasks of order?"]


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
async def test_operators_reach_parked_tasks(foo, at_foo, tmp_path):
    keys = "bad", "cancel", "edit", "import"
    await place(foo, *keys, "running")
    for key in keys:
        await park(foo, key)
    assert states((await at_foo("tasks", "--active")).data) == {"running": "waiting"}
    assert states((await at_foo("tasks", "--failed")).data) == {"bad": "retrying"}
    report = (await at_foo("show", "order/edit")).data
    assert (report["status"], report["steps"][0]["parked"]) == ("not running", True)
    checked = await at_foo("entity", "check", "order", f"{__name__}:Order")
    assert checked.data["tasks"] == 5
    checked = await at_foo("entity", "check", "order", f"{__name__}:Renamed")
    assert checked.json["data"]["failed"] == 5

    OUTAGE.clear()
    assert (await at_foo("tasks", "retry", "--of", "order/bad")).data["changed"] == 1
    await eventually(
        partial(stored_tasks, foo), lambda found: found[0]["state"] == "waiting"
    )
    assert (await at_foo("tasks", "cancel", "--of", "order/cancel")).status == 0
    assert await outcome(foo, "cancel") == "cancelled"
    file, state = tmp_path / "state", {"approved": True, "outcome": ""}
    for key in ("edit", "running"):
        shown = (await at_foo("entity", "show", f"order/{key}")).data
        file.write_text(json.dumps(shown | {"state": state}))
        assert (await at_foo("entity", "edit", f"order/{key}", file)).status == 0
        assert await outcome(foo, key) == "shipped"
    file.write_text(json.dumps({"key": "import", "version": 1, "state": state}))
    refused = await at_foo("entity", "import", "order", file, "--overwrite")
    assert refused.status == 1
    assert "its task checkout has stored steps" in refused.out + refused.err
    assert (await at_foo("tasks", "cancel", "--of", "order/import")).status == 0
    assert await outcome(foo, "import") == "cancelled"
    assert (await at_foo("entity", "import", "order", file, "--overwrite")).status == 0


@both
async def test_pages_of_failing_tasks_are_the_same_with_their_index(foo):
    def add(transaction):
        for key, id_ in expected:
            row = {
                "key": key,
                "id": id_,
                "data": Step("open", "step", 1, retry=2).encode(),
            }
            transaction.execute(
                "insert into ck_task values ('x', :key, :id, 't', '', 'parked', 1, 0, 0, :data)",
                **row,
            )
            for name in ("one", "t+o"):
                transaction.execute(
                    "insert into ck_answer values ('x', :key, :id, :expires, :data)",
                    **row | {"id": step_id(id_, name, is_open=True)},
                    expires=step_rows.FAILING,
                )

    async def pages(which):
        found, last = [], ("", "", 0)
        while page := await database.read_in_background(
            partial(task_list.select, which, last, 2, str)
        ):
            found += [(each["key"], each["id"]) for each in page]
            last = "x", *found[-1]
        return found

    expected, database = (
        [("a", 1), ("a", 12), ("a", 13), ("b", 1)],
        foo.store.database(),
    )
    await database.transact(add)
    failing = partial(TaskFilter, only_failed=True)
    for _ in range(2):
        assert await pages(failing(None, None)) == expected
        assert await pages(failing("x", "a")) == expected[:3]
        assert await pages(failing("x", "a", 12)) == [("a", 12)]
        await build(FAILING_INDEX, database)


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
async def test_a_change_of_a_group_outlasts_its_connection(
    foo, at_foo, guard, monkeypatch
):
    async def ask(client, row, values, timeout):
        if "tasks" in values:
            monkeypatch.setattr(Client, "ask", real)
            client.node.lost = "dead"
            client.node.ended.set()
        return await real(client, row, values, timeout)

    at_foo = partial(at_foo, "--timeout=60")
    await place(foo, "bad1", "bad2", "good")
    group = (await at_foo("tasks", "groups")).data["groups"][0]["group"]
    assert f"{group}  2 retrying" in (await at_foo("tasks", terminal=True)).out
    guard.refused = "call"
    assert (await at_foo("tasks", "cancel", "--group", group)).status == 1
    guard.refused, real = None, Client.ask
    monkeypatch.setattr(Client, "ask", ask)
    assert (await at_foo("tasks", "cancel", "--group", group)).status == 0
    assert [await outcome(foo, key) for key in ("bad1", "bad2")] == ["cancelled"] * 2
    assert states((await at_foo("tasks")).data) == {"good": "waiting"}


async def test_a_change_that_is_not_made_is_an_error(foo, at_foo):
    await place(foo, "a")
    await foo.entity(Order, "a").call(Order.nap)
    first, second = (each["id"] for each in await stored_tasks(foo))
    for words, text in {
        "retry": "say which tasks",
        "cancel --of order": "needs --of, with an entity",
        "--id 1": "needs --of, with an entity",
        "--failed --active": "either",
        "--after order/a/x": "names no page",
        f"--after order/a/{2**63}": "names no page",
        "--limit 1001": "1 to 1000",
        "retry --of order --limit 1": "does not apply",
        "cancel --of order/a --failed": "does not apply",
        "cancel --of order/a": "several tasks",
        "cancel --of order/b": "has no durable task",
        f"cancel --of order/a --id {second + 1}": "has no task",
        "retry --of order/a": "is failing",
        f"retry --of order/a --id {first}": "nothing to retry",
    }.items():
        ran = await at_foo("tasks", *words.split())
        assert ran.status != 0
        assert text in ran.json["error"]["message"], words
    assert (
        await at_foo("tasks", "cancel", "--of", "order/a", "--id", second)
    ).status == 0
    await eventually(
        partial(stored_tasks, foo), lambda found: [t["id"] for t in found] == [first]
    )


async def test_middleware_guards_each_action(foo, at_foo, guard):
    await place(foo, "bad1", "bad2")
    guard.refused = "order/bad1"
    data = (await at_foo("tasks")).data
    assert list(states(data)) == ["bad2"]
    assert data["refused"] == [{"kind": "order", "error": "not for outsiders"}]
    for action in ("list", "retry", "cancel"):
        assert (await at_foo("tasks", action, "--of", "order/bad1")).status == 1
    partly = await at_foo("tasks", "retry", "--of", "order")
    assert partly.status == 1
    assert "again: 1; some of order are left out" in partly.json["error"]["message"]
    for guard.refused in ("order", "inspect:cancel_tasks", "call"):
        assert (await at_foo("tasks", "cancel", "--of", "order/bad2")).status == 1
    assert [each["state"] for each in await stored_tasks(foo)] == ["retrying"] * 2


@pytest.mark.parametrize("config", [{}, {"show_values": False}])
async def test_steps_are_shown_without_results_and_secrets(foo, at_foo, config):
    OUTAGE[0] += HOSTILE
    await place(foo, "bad")
    [checkout] = (await at_foo("show", "order/bad")).data["steps"]
    steps = [(s["name"], s["state"], s["failures"]) for s in checkout["steps"]]
    assert steps == [("reserve", "done", 0), ("charge", "retrying", 1)]
    for words in (["show", "order/bad"], ["tasks"]):
        for terminal in (True, False):
            text = (await at_foo(*words, terminal=terminal)).out
            assert "ConnectionError" in text
            assert ("no route" in text) == (not config)
            assert "sesame" not in text
            assert "receipt" not in text
            assert_is_only_text(text)


@both
async def test_show_is_bounded(foo, at_foo, monkeypatch):
    monkeypatch.setattr(task_list, "MAX_STEPS", 30)
    await place(foo, "a")
    await foo.entity(Order, "a").call(Order.nap)
    first = (await stored_tasks(foo))[0]
    done = {
        step_id(first["id"], f"n{n}", is_open=False): Step(
            step_rows.DONE, "step", 2**52 + n
        ).encode()
        for n in range(40)
    }
    done[step_id(first["id"], "broken", is_open=True)] = b"?"

    def insert(transaction):
        for id_, data in done.items():
            row = "insert into ck_answer values ('order', 'a', :id, :never, :data)"
            transaction.execute(row, id=id_, never=step_rows.NEVER, data=data)

    await foo.store.database().transact(insert)
    checkout, later = (await at_foo("show", "order/a")).data["steps"]
    latest = [f"n{n}" for n in range(22, 40)]
    assert [s["name"] for s in checkout["steps"]] == ["broken", "approval", *latest]
    assert (checkout["more"], later["more"]) == (24, None)
    text = (await at_foo("show", "order/a", terminal=True)).out
    assert "… 24 more" in text
    assert "damaged" in text


async def test_many_retries_are_logged_with_a_count(foo, at_foo, caplog):
    await place(foo, *(f"bad{n}" for n in range(15)))
    assert (await at_foo("tasks", "retry", "--of", "order")).data["changed"] == 15
    await at_foo("tasks", "cancel", "--of", "order", "--all", "--yes")
    foo._runtime.throttled_log.flush()
    *single, counted = (line for line in caplog.messages if "task_retried" in line)
    assert (len(single), "more=4" in counted) == (10, True)
    assert caplog.text.count("task_cancelled") == 15


@pytest.mark.parametrize("words", [(), ("--all",)])
async def test_a_retry_finds_each_failing_task_among_others(foo, at_foo, words):
    await place(foo, *(f"bad{n}" for n in range(5)))
    OUTAGE.clear()
    await place(foo, *(f"bad{n}-mended" for n in range(5)))
    ran = await at_foo("tasks", "retry", "--of", "order", *words)
    assert ran.data["changed"] == 5


async def test_a_node_that_refuses_the_list_retries_in_batches(
    foo, at_foo, monkeypatch
):
    async def refuse(_):
        raise Rejected

    monkeypatch.setattr("clusterkit.cli.tasks.bulk_change.BulkChange.find", refuse)
    await place(foo, *(f"bad{n}" for n in range(5)))
    assert (await at_foo("tasks", "retry", "--of", "order")).data["changed"] == 5


async def test_tasks_beyond_the_shown_ones_are_counted(foo, monkeypatch):
    await place(foo, "a")
    await foo.entity(Order, "a").call(Order.nap)
    monkeypatch.setattr(task_list, "MAX_ROWS", 1)
    work = partial(task_list.steps_of, {}, "order", "a", str)
    shown, count = await foo.store.database().read_in_background(work)
    assert (len(shown), count) == (1, 2)


async def test_an_import_with_logs_spares_a_task_with_steps(foo):
    await place(foo, "a")
    values = {"data": b'{"version":1,"state":{}}', "logs": [], "overwrite": True}
    with pytest.raises(ConfigError, match="checkout has stored steps"):
        await request(foo, "write_with_logs", "order/a", **values)
