"""A retry or cancel of many tasks, against a node whose failures are scripted."""

import sys
from itertools import repeat

import pytest
import trio

from clusterkit.cli.entity import question
from clusterkit.cli.output import progress_line
from clusterkit.cli.output.printer import Output
from clusterkit.cli.tasks import bulk_change
from clusterkit.cli.tasks.dispatch import carry_out_tasks
from clusterkit.errors import ConfigError, NodeDown, Rejected

FAILING, RUNNING, WAITING = "f00000000", "a00000000", "w00000000"
DOWN = NodeDown("b is down", "not sent")


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch):
    monkeypatch.setattr(bulk_change, "BATCH", 2)


class Node:
    """Lists a task for each key. `codes` are the failures of an entity's next changes.

    Attributes:
        errors: What the next batches raise; None lets one pass.
        batches: The time and the keys of each batch.
    """

    def __init__(self, keys, group=FAILING, **codes):
        tasks = [
            {"kind": "order", "key": key, "id": n, "group": group}
            for n, key in enumerate(keys)
        ]
        self.page = {"tasks": tasks, "refused": [], "unanswered": [], "after": None}
        self.codes = {key: iter(codes.get(key, ())) for key in keys}
        self.errors, self.batches = iter(()), []

    async def ask(self, values):
        if values["action"] == "list":
            return self.page
        if "tasks" not in values:
            return {"passed on": values}
        keys = "".join(key for key, _ in values["tasks"])
        self.batches.append((trio.current_time(), keys))
        if error := next(self.errors, None):
            raise error
        ends = [(key, n, next(self.codes[key], "done")) for key, n in values["tasks"]]
        failures = [
            {"key": key, "id": n, "code": code, "error": f"{key} is {code}"}
            for key, n, code in ends
            if code not in ("done", "gone")
        ]
        changed = sum(code == "done" for *_, code in ends)
        return {"changed": changed, "failures": failures}

    async def change(self, action="cancel", **values):
        values = values or {"group": FAILING}
        return await carry_out_tasks(self.ask, values | {"action": action}, Output())

    async def failure(self, **values):
        with pytest.raises(Rejected) as caught:
            await self.change(**values)
        return str(caught.value)


async def test_the_question_names_what_a_cancel_reaches(monkeypatch):
    async def agrees(text):
        asked.append(text)
        return True

    asked, node = [], Node("aa")
    monkeypatch.setattr(question, "agrees", agrees)
    monkeypatch.setattr(question, "has_terminal", lambda: True)
    await node.change(of="order/a", all=True)
    await node.change(group=FAILING)
    assert asked == ["Cancel 2 tasks of order/a?", "Cancel 2 tasks of order?"]

    asked.clear()
    await node.change("retry")
    await node.change(group=FAILING, yes=True)
    assert (await Node("").change(of="order", all=True))["changed"] == 0
    monkeypatch.setattr(question, "has_terminal", lambda: False)
    await node.change()
    assert asked == []


async def test_only_a_plain_retry_is_split_into_batches(autojump_clock):
    node = Node("abc")
    for values in (
        {"action": "cancel", "of": "order/a"},
        {"action": "retry", "failed": True},
        {"action": "retry", "of": "order/a", "id": 1},
        {"action": "retry", "of": "order", "limit": 1},
        {"action": "retry", "of": "order", "active": True},
    ):
        assert await node.change(**values) == {"passed on": values}
    assert await node.change("retry", of="order") == {"action": "retry", "changed": 3}
    assert node.batches == [(0, "ab"), (0, "c")]


async def test_tasks_that_have_moved_on_are_a_note_and_no_error(capsys):
    await Node("abc").change()
    assert capsys.readouterr().err == ""
    assert (await Node("abc", b=["gone"]).change())["changed"] == 2
    assert capsys.readouterr().err == "tasks that had moved on meanwhile: 1\n"


async def test_the_first_twenty_failing_entities_are_named_once(capsys):
    keys = [f"k{n}" for n in range(22)]
    node = Node([*keys, "k1", "fine"], **dict.fromkeys(keys, repeat("rejected")))
    assert await node.failure() == (
        "tasks that are cancelled: 1; 23 not, the first because k0 is rejected"
    )
    assert capsys.readouterr().err.splitlines() == [
        f"order/{key}: {key} is rejected" for key in keys[1:20]
    ]


async def test_the_error_accounts_for_each_task(autojump_clock):
    node = Node("abcde", b=["rejected"])
    node.errors = iter([None, ConfigError("no store")])
    assert await node.failure() == (
        "tasks that are cancelled: 1; 1 not, the first because b is rejected; "
        "3 are left, so repeat the command: no store"
    )
    assert node.batches == [(0, "ab"), (0, "cd")]


async def test_a_refusal_counts_only_if_its_kind_may_have_tasks_of_the_change():
    some, none = Node("a"), Node("")
    some.page["refused"] = none.page["refused"] = [{"kind": "pay", "error": "private"}]
    assert (await some.change())["changed"] == 1
    assert (await none.change(of="order/a", all=True))["changed"] == 0
    for values in {}, {"of": "pay/a", "all": True}:
        assert await none.failure(**values) == (
            "tasks that are cancelled: 0; some of pay are left out: private"
        )
    with pytest.raises(ConfigError, match=f"^no task is in {FAILING} now"):
        await none.change(group=FAILING, of="order")


async def test_a_silent_host_counts_only_for_a_group_of_running_tasks():
    nodes = {group: Node("a", group) for group in (FAILING, RUNNING, WAITING)}
    for node in nodes.values():
        node.page["unanswered"] = ["c", "b"]
    assert await nodes.pop(RUNNING).failure(group=RUNNING) == (
        "tasks that are cancelled: 1; b has not said what runs there; "
        "c has not said what runs there"
    )
    for group, node in nodes.items():
        assert (await node.change(group=group))["changed"] == 1


@pytest.mark.parametrize(
    "code",
    [
        "timeout",
        "nodedown",
        "nonode",
        "moved",
        "busy",
        "down",
        "not_saved",
        "store_down",
    ],
)
async def test_an_entity_that_does_not_answer_goes_to_the_end_of_the_queue(
    code, autojump_clock
):
    node = Node("abbcd", b=[code] * 3)
    assert (await node.change())["changed"] == 5
    assert node.batches == [(0, "ab"), (0, "cd"), (0, "bb"), (0.5, "bb")]


@pytest.mark.parametrize(("tries", "changed", "end"), [(1000, 0, 60), (20, 1, 70)])
async def test_it_gives_up_after_a_minute_without_progress(
    tries, changed, end, autojump_clock
):
    node = Node("ab", a=repeat("busy"), b=["busy"] * tries)
    assert await node.failure() == (
        f"tasks that are cancelled: {changed}; {2 - changed} not, "
        "the first because a is busy"
    )
    assert trio.current_time() == end


async def test_each_entity_gets_a_try_although_the_minute_is_over(autojump_clock):
    node = Node("aab", a=repeat("busy"))
    node.errors = repeat(DOWN, 120)
    assert await node.failure() == (
        "tasks that are cancelled: 1; 2 not, the first because a is busy"
    )


async def test_a_request_is_repeated_for_a_whole_minute(autojump_clock):
    node = Node("abc")
    node.errors = repeat(DOWN)
    assert await node.failure() == (
        f"tasks that are cancelled: 0; 3 are left, so repeat the command: {DOWN}"
    )
    assert [time for time, _ in node.batches[-2:]] == [60, 60.5]


async def test_the_bar_counts_finished_tasks_and_tells_of_a_wait(
    monkeypatch, capsys, autojump_clock
):
    monkeypatch.setattr(progress_line, "REDRAW", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "100")
    await Node("abc", b=["busy"] * 2).change()
    lines = capsys.readouterr().err.split("\r")
    assert [line.partition("] ")[2] for line in lines if line.strip()] == [
        "0 of 3 ...",
        "1 of 3 ...",
        "2 of 3, waiting for a host ...",
    ]
