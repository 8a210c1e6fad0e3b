"""What the pages of tasks ask the hosts, how often, and how long they wait."""

from types import SimpleNamespace

import pytest
import trio

from clusterkit.errors import ClusterError
from clusterkit.web.dashboard.choices import Choices
from clusterkit.web.dashboard.kind_page import QueryOutcome
from clusterkit.web.dashboard.tasks import reader

PENDING, LATE = QueryOutcome(is_pending=True), ClusterError("no answer")


class Host:
    """Answers each request with its number, after some `seconds`."""

    def __init__(self):
        self.seconds, self.asked = 0, []
        self.reader = reader.TaskReader(None)

    async def ask(self, _, *request, requester, action, timeout):
        self.asked.append((action, *request))
        with trio.move_on_after(timeout):
            await trio.sleep(self.seconds)
            return len(self.asked)
        raise LATE

    async def page_at(self, time):
        await trio.sleep_until(time)
        return (await self.reader.answers(Choices(entities="a"), ["a"]))["a/"]


@pytest.fixture
async def host(monkeypatch, nursery):
    host, runtime = Host(), SimpleNamespace(spawn=nursery.start_soon)
    monkeypatch.setattr(reader, "runtime_of", lambda _: runtime)
    monkeypatch.setattr(reader, "ask", host.ask)
    return host


async def test_a_page_asks_only_for_what_it_shows(host, autojump_clock):
    async def asked(**choices):
        host.asked.clear()
        await host.reader.answers(Choices(**choices), ["a", "b"])
        return sorted(host.asked)

    a, b = (("tasks", "task_groups", name, {}) for name in ("a/", "b/"))
    pauses = "tasks", "paused_limits", "_entities", {}
    assert await asked() == await asked(key="k") == [pauses, a, b]
    assert await asked(entities="b") == [b]
    assert await asked(entities="a", key="k") == []
    for choices, after in ({}, None), ({"after": "k", "after_id": "7"}, ["k", 7]):
        rows = "tasks", "group_tasks", "a/", {"group": "g", "after": after}
        assert await asked(entities="a", group="g", **choices) == [rows, a]
    for choices, which in (
        ({}, {"id": 7}),
        ({"parent": "b/p", "step": "x"}, {"parent": ["b/p", 7, "x"]}),
    ):
        timeline = "show", "timeline", "a/k", which
        assert await asked(entities="a", key="k", task="7", **choices) == [timeline]


@pytest.mark.parametrize(("seconds", "pause"), [(0.5, 5), (4, 15)])
async def test_a_slow_request_is_repeated_less_often(
    host, seconds, pause, autojump_clock
):
    host.seconds = seconds
    await host.page_at(100)
    host.seconds, due = 0, 100 + seconds + pause
    assert await host.page_at(due - 0.01) == QueryOutcome(1)
    assert await host.page_at(due) == QueryOutcome(2)


@pytest.mark.parametrize(("overdue", "shown"), [(14.5, QueryOutcome(1)), (15, PENDING)])
async def test_after_a_second_a_page_shows_the_last_answer_unless_that_is_old(
    host, overdue, shown, autojump_clock
):
    assert await host.page_at(0) == QueryOutcome(1)
    host.seconds = 3
    assert [await host.page_at(overdue) for _ in range(2)] == [shown] * 2
    assert trio.current_time() == overdue + 1
    assert await host.page_at(overdue + 4) == QueryOutcome(2)


async def test_a_silent_host_is_an_error_after_twenty_seconds(host, autojump_clock):
    host.seconds = 100
    assert await host.page_at(0) == await host.page_at(19.5) == PENDING
    assert await host.page_at(20.5) == QueryOutcome(error=LATE)


async def test_a_change_ends_the_pause_but_doubles_no_request(host, autojump_clock):
    host.seconds = 3
    await host.page_at(0)
    host.reader.expire()
    assert [await host.page_at(time) for time in (2, 4)] == [PENDING, QueryOutcome(1)]
    host.seconds = 0
    host.reader.expire()
    assert await host.page_at(4) == QueryOutcome(2)


def test_the_groups_of_all_kinds_are_filtered_and_sorted_together():
    def rows(**names):
        usual = {"slow": False, "age": None, "count": 1}
        return QueryOutcome(
            {"rows": [usual | {"group": g, "name": n} for g, n in names.items()]}
        )

    def shown(**choices):
        return [r["group"] for r in reader.chosen_groups(answers, Choices(**choices))]

    answers = {
        "a/": rows(e1="ship", w1="bill"),
        "b/": rows(f1="bill"),
        "c/": PENDING,
        "group_tasks": rows(f2="bill"),
    }
    assert shown() == ["f1", "e1", "w1"]
    assert shown(filter="bill") == ["f1", "w1"]
    assert shown(group="e1") == ["e1"]
    assert shown(group="e1", filter="bill") == []
