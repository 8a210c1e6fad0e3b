"""The prompt, the metrics and the dashboard know pools."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial
from itertools import product

import pytest
import trio

from clusterkit import Entity, Worker, call, web
from clusterkit.cli.prompt.completion import NameSnapshot, offers
from clusterkit.errors import ClusterError
from clusterkit.metrics import Metrics
from clusterkit.node.overview.overview import overview_of
from tests.fronts.web.dashboard.clusters import OPERATOR, SECRET
from tests.fronts.web.dashboard.pages import client_of
from tests.operation.metrics.samples import labels, total
from tests.waiting import until


@dataclass
class Point:
    x: int


class Router(Worker, kind="router", per_host=3):
    def __init__(self, go):
        self.go = go

    async def init(self):
        if self.key == "3":
            raise OSError("no map")

    @call
    async def route(self, start: Point, detour: int = 0):
        return start.x + detour

    @call
    async def wait(self):
        await self.go.wait()


@pytest.fixture
def go():
    return trio.Event()


@pytest.fixture
def collector():
    return Metrics()


@pytest.fixture
async def foo(start_node, go, collector):
    options = {"entities": [partial(Router, go)], "middleware": [collector]}
    async with start_node("foo", **options) as node:
        await until(lambda: figures(node) == (0, 1, 0))
        yield node


def figures(node):
    [row] = node.statistics().entities
    return row.busy_workers, row.failed_workers, row.mailbox


@pytest.fixture
async def loaded(foo, go):
    """Two workers are busy, one has failed, and four calls wait."""
    async with trio.open_nursery() as nursery:
        for _ in range(6):
            nursery.start_soon(foo.pool(Router).within(60).call, Router.wait)
        await until(lambda: figures(foo) == (2, 1, 4))
        try:
            yield
        finally:
            go.set()


async def test_a_call_gets_the_types_that_the_worker_declares(foo, cli, start_node):
    async with start_node("bar") as bar:
        await bar.meet(foo.address)
        await bar.pool(Router).call(Router.route, Point(1))
        for node in (foo, bar):
            words = "call", "router/", "route", '{"x": 1}', "detour=2"
            assert (await cli("-p", node.port, *words)).data == 3


async def test_other_commands_name_the_remedy(at_foo):
    for line in ("cast router/ route 1", "show router/", "trace router/"):
        assert "`entities router` lists" in (await at_foo(*line.split())).err
    assert "router/ at the prompt" in (await at_foo("call", "router", "route")).err


async def test_advice_names_forms_that_the_command_takes(at_foo):
    for line, remedy in [
        ("entity end router/2@bar", "connect to bar, and write router/2"),
        ("show router/2@bar", "connect to bar, and write router/2"),
        ("call router/@foo route 1", "chooses the node itself; write router/"),
        ("restart router@foo", "`entity end router/KEY`"),
        ("stop router", "`entity end router/KEY`"),
    ]:
        assert remedy in (await at_foo(*line.split())).err
    assert len((await at_foo("entities", "router/")).data["keys"]) == 3


async def test_end_says_what_comes_back_by_itself(start_node, cli, go):
    class Board(Entity, kind="board", always=["main"]):
        @call
        def ping(self): ...

    async with start_node("bar", entities=[Board, partial(Router, go)]) as bar:
        await bar.pool(Router).call(Router.route, Point(1))
        for key in "main", "2@bar":
            await bar.entity(Board, key).call(Board.ping)
        for name, then in [
            ("router/1", "it starts again by itself"),
            ("board/main", "it starts again by itself"),
            ("board/2@bar", "its next message starts it again"),
        ]:
            ran = await cli("-p", bar.port, "entity", "end", name, terminal=True)
            assert then in ran.out


async def test_a_worker_that_hangs_is_ended_once(at_foo, foo, go):
    failures = []

    async def wait():
        try:
            await foo.pool(Router).within(60).call(Router.wait)
        except ClusterError as error:
            failures.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(wait)
        await until(lambda: figures(foo) == (2, 1, 2))
        ran = await at_foo("entity", "end", "router/1")
        go.set()
    assert (ran.data["ended"], ran.data["handler"], len(failures)) == (True, "wait", 1)


async def test_a_worker_is_that_of_the_connected_node(foo, go, cli, start_node):
    async with start_node("bar", entities=[partial(Router, go)]) as bar:
        await bar.meet(foo.address)
        await until(lambda: figures(bar) == (0, 1, 0))
        for node, name in product((foo, bar), ("router/1", "router/3")):
            assert (await cli("-p", node.port, "show", name)).data["node"] == node.name


async def test_tab_offers_the_pool_and_its_handlers(client):
    kinds = await client.call("entities", {"handlers": True, "timeout": 5}, 5)
    known = NameSnapshot.of("foo", [], [], {}, kinds)
    for line in ("call rou", "call router/"):
        assert [(o.word, o.help) for o in offers(line, known)] == [
            ("router/", "a pool")
        ]
    assert [offer.word for offer in offers("call router/ r", known)] == ["route"]


async def test_the_listings_count_workers_and_waiting_calls(
    loaded, at_foo, monkeypatch
):
    monkeypatch.setenv("NO_COLOR", "1")
    data = (await at_foo("entities", "router")).data
    states = {row["key"]: row["state"] for row in data["keys"]}
    assert states == {"1": "busy", "2": "busy", "3": "failed"}
    words = " ".join((await at_foo("entities", terminal=True)).out.split())
    assert words.startswith(
        "POOL NODE WORKERS BUSY FAILED WAITING HANDLED CRASHED router/ foo 3 2 1 4 "
    )
    assert "1 of 3 failed" in (await at_foo("top", "--once", terminal=True)).out


async def test_the_metrics_have_no_label_for_a_worker(loaded, collector):
    names = "workers", "workers_busy", "workers_failed", "calls_waiting"
    assert [total(collector, f"pool_{n}", kind="router") for n in names] == [3, 2, 1, 4]
    assert labels(collector, "kind") == {"router"}


async def test_the_dashboard_shows_workers_instead_of_keys(loaded, foo):
    browser = client_of(web.app(foo, operator_secret=SECRET))

    async def words(path):
        page = (await browser.get(path, headers=OPERATOR)).text
        return " ".join(re.sub(r"<[^>]*>", " ", page).split())

    assert "3, 2 busy 1 failed to start" in await words("/ui")
    page = await words("/ui?entities=router")
    assert "Workers 3 Busy 2 Failed to start 1 Waiting calls 4" in page
    assert "Keys" not in page
    report = (await overview_of(foo).snapshot()).members[0].report
    assert {row.name for row in report.busiest_entities} == {"router/1", "router/2"}
