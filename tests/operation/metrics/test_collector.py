"""Metrics reach other threads and `/metrics`, whatever state their node is in."""

from __future__ import annotations

import asyncio  # noqa: TID251
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import httpx
import pytest
from prometheus_client import CollectorRegistry, generate_latest

from clusterkit import GenServer, aio, blocking, cast, web
from clusterkit.errors import ConfigError
from clusterkit.metrics import Metrics
from clusterkit.metrics.node_meter import NodeMeter
from tests.integration.nodes import COOKIE, running
from tests.operation.metrics.actors import WORKER
from tests.operation.metrics.samples import HANDLED, labels, total

OPTIONS = {"port": 0, "cookie": COOKIE, "actors": WORKER}
node = partial(blocking.create_cluster, **OPTIONS)


def test_threads_collect_two_busy_nodes_from_one_registry():
    registry = CollectorRegistry()
    registry.register(m := Metrics(timeout=60))

    def work(target):
        seen = []
        for _ in range(20):
            target.call("worker", "echo")
            seen.append(total(registry, HANDLED))
        return seen

    with node("a", middleware=[m]) as a, node("b", middleware=[m]) as b:
        with ThreadPoolExecutor() as pool:
            assert all(seen == sorted(set(seen)) for seen in pool.map(work, [a, b] * 2))
        assert total(registry, HANDLED, node="a") == 40
        assert generate_latest(registry).count(b"# TYPE clusterkit_members ") == 1
        with pytest.raises(ConfigError, match="a node a already"):
            with node("a", middleware=[m]):
                pass


def test_an_ended_node_keeps_its_counters_until_the_next_starts():
    async def main():
        async with aio.create_cluster("a", middleware=[m], **OPTIONS) as a:
            assert total(m, "node_ready") == 1
            await a.call("worker", "echo")

    m = Metrics(timeout=60)
    asyncio.run(main())
    assert [total(m, n) for n in (HANDLED, "node_ready", "members")] == [1, 0, None]
    with node("b", middleware=[m]):
        assert labels(m, "node") == {"b"}


def test_a_held_loop_gives_its_last_values_with_their_age():
    held, free = threading.Event(), threading.Event()

    class Holder(GenServer):
        @cast
        def hold(self):
            held.set()
            free.wait(60)

    with node("a", middleware=[m := Metrics(timeout=0.01)], actors={"h": Holder}) as a:
        with ThreadPoolExecutor() as pool:
            sent = pool.submit(a.cast, "h", "hold")
            assert held.wait(60)
            age, members = total(m, "snapshot_age_seconds"), total(m, "members")
            free.set()
            sent.result()
        assert age > 0
        assert members == 1
        while total(m, "snapshot_age_seconds"):
            pass
        assert total(m, HANDLED) == 1


def test_an_error_fails_the_scrape_and_not_the_node(monkeypatch):
    with node("a", middleware=[m := Metrics(timeout=60)]) as a:
        monkeypatch.setattr(NodeMeter, "samples", lambda _: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            m.collect()
        assert a.call("worker", "echo", 1) == 1


async def get(application):
    async with httpx.AsyncClient(transport=httpx.ASGITransport(application)) as client:
        return await client.get("http://127.0.0.1/metrics")


@pytest.mark.parametrize("own", [0, 1])
async def test_the_page_measures_a_node_once(own, tmp_path):
    options = {"middleware": [Metrics()] * own, "store": tmp_path / "s.db"}
    async with running("a", actors=WORKER, **options) as a:
        application, _ = web.app(a, public=True), web.app(a, public=True)
        await a.call("worker", "echo")
        await a.store.load("kind", "key")
        assert len(a._runtime.middleware.installed) == 1
        page = await get(application)
    assert page.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert '_count{class="Worker",event="echo",node="a"} 1.0' in page.text
    assert '_count{node="a",operation="read"} 1.0' in page.text
    assert 'node_ready{node="a"} 0.0' in (await get(application)).text


async def test_a_cluster_over_http_has_its_members():
    async with web.create_http_cluster("a", "http://127.0.0.1:1", cookie=COOKIE) as a:
        assert (
            'members{node="a",state="alive"} 1.0'
            in (await get(web.app(a, public=True))).text
        )


async def test_the_page_names_a_missing_package(monkeypatch):
    monkeypatch.setitem(sys.modules, "prometheus_client", None)
    async with running("a") as a:
        page = await get(web.app(a, public=True))
        assert not a._runtime.middleware.is_active
    assert page.status_code == 501
    assert "pip install prometheus-client" in page.text
