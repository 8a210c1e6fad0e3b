"""The prompt, the metrics and the dashboard know pools."""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import partial

import pytest
import trio
from tests.fronts.web.dashboard.clusters import OPERATOR, SECRET

from clusterkit import Worker, call, web
from clusterkit.cli.prompt.completion import NameSnapshot, offers
from clusterkit.node.overview.overview import overview_of
from tests.fronts.web.dashboard.pages import client_of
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
async def foo(start_node, go):
    async with start_node("foo", entities=[partial(Router, go)]) as node:
        await until(lambda: figures(node) == (0, 1, 0))
        yield node


def figures(node):
    [row] = node.statistics().entities
    return row.busy_workers, row.failed_workers, row.mailbox


@pytest.fixture
async def _loaded(foo, go):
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


async def test_tab_offers_the_pool_and_its_handlers(client):
    kinds = await client.call("entities", {"handlers": True, "timeout": 5}, 5)
    known = NameSnapshot.of("foo", [], [], {}, kinds)
    for line in ("call rou", "call router/"):
        assert [(o.word, o.help) for o in offers(line, known)] == [
            ("router/", "a pool")
        ]
    assert [offer.word for offer in offers("call router/ r", known)] == ["route"]


@pytest.mark.usefixtures("_loaded")
async def test_the_listings_count_workers_and_waiting_calls(at_foo):
    data = (await at_foo("entities", "router")).data
    states = {row["key"]: row["state"] for row in data["keys"]}
    assert states == {"1": "busy", "2": "busy", "3": "failed"}
    words = " ".join((await at_foo("entities", terminal=True)).out.split())
    assert words.startswith(
        "POOL NODE WORKERS BUSY FAILED WAITING HANDLED CRASHED router/ foo 3 2 1 4 "
    )
    assert "1 of 3 failed" in (await at_foo("top", "--once", terminal=True)).out


@pytest.mark.usefixtures("_loaded")
async def test_the_metrics_have_no_label_for_a_worker(foo):
    text = (await client_of(web.app(foo, public=True)).get("/metrics")).text
    series = re.findall(
        r'^clusterkit_(pool_\w+)\{kind="router",node="foo"\} (\d+)', text, re.MULTILINE
    )
    assert dict(series) == {
        "pool_workers": "3",
        "pool_workers_busy": "2",
        "pool_workers_failed": "1",
        "pool_calls_waiting": "4",
    }
    assert "router/" not in text


@pytest.mark.usefixtures("_loaded")
async def test_the_dashboard_shows_workers_instead_of_keys(foo):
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
