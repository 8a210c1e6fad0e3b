"""The service of "Deliver webhooks from a queue" does what its page says."""

import asyncio  # noqa: TID251
import os
import shlex
import sys
from datetime import timedelta
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import pairwise

import httpx
import pytest
import trio

from clusterkit import ActorRef, Limit, TaskRunning, now
from clusterkit.durable.posts.post_poller import MAX_BACKLOG
from clusterkit.sagas.queues import lines
from clusterkit.testing import simulated

from .checkouts import ROOT, Checkout, script
from .follower import Follower
from .pages import blocks
from .terminal import TIMEOUT

PAGE = ROOT / "docs" / "how-to" / "webhooks.md"
once = simulated(seeds=[0])


class Service:
    """The page's program, and the servers of its customers."""

    def __init__(self, page):
        self.page = page
        self.answers = {}  # by event or server; any other gets a 200
        self.delay = 0
        self.requests = []

    async def start(self, sim, *keys):
        http = httpx.AsyncClient(transport=httpx.MockTransport(self.answer))
        entities = [partial(self.page.Endpoint, http)]
        self.node = await sim.start("one", entities=entities, store="db")
        for key in keys:
            await self.call(key, "enable", f"http://{key}")

    async def answer(self, request):
        self.requests.append((now().timestamp(), request))
        if self.delay:  # MockTransport itself ignores the client's timeout
            async with asyncio.timeout(request.extensions["timeout"]["read"]):
                await asyncio.sleep(self.delay)
        usual = self.answers.get(request.url.host, httpx.Response(200))
        return self.answers.get(request.content.decode(), usual)

    async def call(self, key, handler, *args, **kwargs):
        cls = self.page.Endpoint
        ref = self.node.entity(cls, key)
        return await ref.call(getattr(cls, handler), *args, **kwargs)

    async def send(self, key, *events, urgent=False):
        for event in events:
            await self.call(key, "send", event, urgent=urgent)

    async def undelivered(self, key):
        cls = self.page.Endpoint
        return [e.value for e in await self.node.entity(cls, key).read(cls.undelivered)]

    def warnings(self, caplog):
        return [r.getMessage() for r in caplog.records if r.name == self.page.__name__]

    def events(self, server=None):
        return [
            r.content.decode() for _, r in self.requests if server in (None, r.url.host)
        ]

    def gaps(self, server):
        times = [time for time, r in self.requests if r.url.host == server]
        return [round(later - time, 3) for time, later in pairwise(times)]


@pytest.fixture
def service(load):
    return Service(load("how-to/webhooks.md", "class Endpoint"))


def test_the_page_shows_the_whole_service_in_under_100_lines():
    (block,) = [block for block in blocks(PAGE) if block.saved_as]
    assert block.text == (ROOT / block.file).read_text()
    assert len(block.text.splitlines()) < 100


def test_the_page_states_the_bounds_of_a_line():
    text = PAGE.read_text("utf-8")
    assert f"When {lines.MAX_WAITING:,} runs wait, `start`" in text
    assert f"MailboxFull: {MAX_BACKLOG:,} posts are" in ActorRef.post.__doc__


@once
async def test_each_endpoint_has_its_own_order_and_rate(sim, service):
    await service.start(sim, "acme", "zeta")
    for key in "acme", "zeta":
        await service.send(key, *"abcd")
        await service.send(key, *"XY", urgent=True)
    await trio.sleep(2)  # too short for 12 requests at one shared rate
    for key in "acme", "zeta":
        assert sorted(service.events(key), key=str.isupper) == [*"abcdXY"]
        assert service.events(key)[-1] == "d"
        assert min(service.gaps(key)) >= 0.2


@once
async def test_an_urgent_event_passes_those_of_all_endpoints(sim, service, monkeypatch):
    limit = Limit("hooks", concurrency=1, per_key=1)
    monkeypatch.setattr(service.page, "HOOKS", limit)
    await service.start(sim, "acme", "zeta")
    await service.node.pause_limit(limit)
    await service.send("acme", "a")
    await service.send("zeta", "b")
    await service.send("zeta", "X", urgent=True)
    await trio.sleep(1)
    await service.node.resume_limit(limit)
    await trio.sleep(5)
    assert service.events() == [*"Xab"]


@once
async def test_an_event_is_tried_for_three_days(sim, service, caplog):
    await service.start(sim, "acme", "zeta")
    service.answers["acme"] = httpx.Response(500)
    await service.send("acme", "old")
    await sim.skip(timedelta(days=3, minutes=-5))
    await service.send("acme", "new")
    await service.send("zeta", "other")
    await trio.sleep(1)
    assert set(service.events()) == {"old", "other"}
    assert len({r.headers["Idempotency-Key"] for _, r in service.requests}) == 2
    assert sum(service.gaps("acme")) > 70 * 3600
    assert await service.undelivered("acme") == []

    await sim.skip(timedelta(minutes=6))
    assert await service.undelivered("acme") == ["old"]
    assert service.events()[-1] == "new"
    assert service.warnings(caplog) == ["an event for acme was not delivered: expired"]


@once
async def test_a_refused_event_does_not_delay_the_next_ones(sim, service, caplog):
    await service.start(sim, "acme")
    service.answers["huge"] = httpx.Response(413)
    await service.send("acme", "huge", *"ab")
    await trio.sleep(5)
    assert service.events() == ["huge", *"ab"]
    assert await service.undelivered("acme") == ["huge"]
    assert service.warnings(caplog) == [
        "an event for acme was not delivered: status 413"
    ]


@pytest.mark.parametrize(("seconds", "requests"), [(9, 1), (11, 2)])
@once
async def test_an_endpoint_has_ten_seconds_to_answer(sim, service, seconds, requests):
    await service.start(sim, "acme")
    service.delay = seconds
    await service.send("acme", "a")
    await trio.sleep(15)
    assert service.events() == ["a"] * requests
    assert await service.undelivered("acme") == []


@once
async def test_retry_after_zero_causes_no_flood(sim, service):
    await service.start(sim, "acme")
    service.answers["acme"] = httpx.Response(429, headers={"Retry-After": "0"})
    await service.send("acme", "a")
    await trio.sleep(30)
    assert service.events() == [*"aaa"]


@once
async def test_retry_after_holds_until_the_endpoint_is_enabled(sim, service):
    await service.start(sim, "acme")
    service.answers["acme"] = httpx.Response(429, headers={"Retry-After": "7200"})
    await service.send("acme", *"ab")
    await sim.skip(timedelta(hours=3))
    assert service.gaps("acme") == [pytest.approx(7200, abs=5)]

    await service.call("acme", "enable", "http://mended")
    await trio.sleep(5)
    assert service.events("mended") == [*"ab"]


@once
async def test_a_disabled_endpoint_keeps_its_backlog_through_a_crash(sim, service):
    await service.start(sim, "acme", "zeta")
    await service.call("acme", "disable")
    await service.send("acme", *"abc")
    await service.send("acme", "X", urgent=True)
    await service.node.pause_limit(service.page.HOOKS)
    await sim.crash("one")
    service.node = await sim.restart("one")
    await service.node.resume_limit(service.page.HOOKS)
    await service.send("zeta", "other")
    await trio.sleep(30)
    assert service.events() == ["other"]
    assert await service.call("acme", "backlog") == 4
    usage = await service.node.limit_usage(service.page.HOOKS)
    assert (usage.waiting, usage.running) == (2, 0)

    await service.call("acme", "enable", "http://acme")
    await trio.sleep(5)
    assert service.events("acme") == [*"Xabc"]
    assert await service.call("acme", "backlog") == 0


@once
async def test_a_disabled_line_fills_up_and_expires(sim, service, monkeypatch):
    monkeypatch.setattr(lines, "MAX_WAITING", 2)
    await service.start(sim, "acme")
    await service.call("acme", "disable")
    await service.send("acme", *"abc")
    with pytest.raises(TaskRunning):
        await service.send("acme", "d")
    await sim.skip(timedelta(days=3, minutes=1))
    assert await service.undelivered("acme") == [*"abc"]
    assert service.events() == []


class Customer(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.events.append(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(204)
        self.end_headers()


def test_an_operator_pauses_and_resumes_a_real_node(tmp_path):
    folder = tmp_path / "hooks"
    (folder / "bin").mkdir(parents=True)
    program = f'exec {shlex.quote(sys.executable)} -m clusterkit "$@"'
    script(folder / "bin" / "cluster-cli", f"#!/bin/sh\n{program}\n")
    env = os.environ | {"PYTHONPATH": str(ROOT)}
    operator = Follower(Checkout(folder, env), tmp_path)
    address = "127.0.0.1", int(operator.with_ports("8000"))
    with HTTPServer(address, Customer) as server:
        server.events, server.timeout = [], TIMEOUT
        try:
            operator.follow("```sh\ncluster-cli cookie new\n```")
            operator.follow(PAGE.read_text("utf-8"))
            server.handle_request()
            server.handle_request()
            operator.stop("one")
        finally:
            operator.close()
    assert server.events == [b"fraud", b"invoice"]
