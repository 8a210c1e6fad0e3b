"""`web.app` for the nodes and clients of `aio` and `blocking`, mounted in FastAPI."""

import asyncio
import socket
import threading
from contextlib import asynccontextmanager, contextmanager

import httpx
import pytest
import trio
import uvicorn
from fastapi import FastAPI
from starlette.responses import PlainTextResponse

from clusterkit import aio, blocking, create_client, create_cluster, web
from clusterkit.bridge.requests import RunAsync
from clusterkit.errors import ConfigError, NodeDown
from clusterkit.web import application as web_application
from tests.fronts.aio.running import COOKIE, HERE, Gate, Store, on_asyncio, until

SECRET = "an operator's secret"
OPERATOR = {"authorization": f"Bearer {SECRET}"}
OPTIONS = {**HERE, "actors": {"store": Store}}


@asynccontextmanager
async def node_of(kind):
    if kind == "blocking":
        with blocking.create_cluster("web", **OPTIONS) as node:
            yield node
    elif kind == "process":
        node = blocking.process_node("web", **OPTIONS)
        try:
            yield node
        finally:
            node.close()
    else:
        async with aio.create_cluster("web", run_in=kind, **OPTIONS) as node:
            yield node


def mounted(pages):
    api = FastAPI()
    api.mount("/cluster", pages)
    return api


def direct(application):
    transport = httpx.ASGITransport(application)
    return httpx.AsyncClient(transport=transport, base_url="http://localhost")


class Server(uvicorn.Server):
    @contextmanager
    def capture_signals(self):
        yield


@asynccontextmanager
async def under_uvicorn(application):
    """Serve an application in this loop; yield a client for what is below /cluster."""
    server = Server(uvicorn.Config(application, log_config=None, ws="none"))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/cluster"
        serving = asyncio.create_task(server.serve([listener]))
        try:
            async with httpx.AsyncClient(
                base_url=url, timeout=60, trust_env=False, verify=False
            ) as http:
                http.server = server
                yield http
        finally:
            server.should_exit = True
            await serving


@pytest.mark.parametrize(
    "kind",
    [
        "loop",
        "thread",
        "blocking",
        "process",
    ],
)
@on_asyncio
async def test_all_routes_work_below_a_prefix(kind):
    async with node_of(kind) as node:
        pages = web.app(node, operator_secret=SECRET, public=True)
        async with under_uvicorn(mounted(pages)) as http:
            for path in ("livez", "startupz", "readyz", "ui/picture", "ui/page.css"):
                assert (await http.get(path)).status_code == 200, path
            assert (await http.get("health")).json()["cluster"]["online"] == ["web"]
            assert (await http.get("list")).json()["online"][0]["name"] == "web"
            assert (
                'clusterkit_node_ready{node="web"} 1'
                in (await http.get("metrics")).text
            )
            page = await http.get("", follow_redirects=True)
            assert (page.url.path, "store" in page.text) == ("/cluster/ui", True)
            assert (await http.get("nothing")).status_code == 404
            assert (await http.get("control")).status_code == 405

            pause = {"action": "pause", "node": "web", "actor": "store"}
            assert (await http.post("ui/action", json=pause)).status_code == 401
            assert pages.state.gate.refused == {"/ui/action": 1}
            for order in (pause, pause | {"action": "resume"}):
                done = await http.post("ui/action", json=order, headers=OPERATOR)
                assert done.json()["changed"]

            async def in_parts():
                yield b'{"online":'
                yield b" false}"

            await http.post("control", content=in_parts(), headers=OPERATOR)
            assert (await http.get("readyz")).json()["error"] == "the node is offline"


@pytest.mark.parametrize("kind", ["loop", "thread"])
@on_asyncio
async def test_the_live_stream_goes_on_until_its_page_goes(kind, monkeypatch):
    monkeypatch.setattr(web_application, "RELAYED_STREAM", 600)
    async with node_of(kind) as node:
        pages = web.app(node, public=True)
        async with under_uvicorn(mounted(pages)) as http:
            async with http.stream("GET", "ui/events") as events:
                numbers = []
                async for line in events.aiter_lines():
                    numbers += line.split()[1:] if line.startswith("data:") else []
                    if len(numbers) == 2:
                        break
            assert numbers[0] == "0" != numbers[1]
            await until(lambda: not http.server.server_state.tasks)


@pytest.mark.parametrize(("public", "status"), [(None, 401), (True, 200)])
@on_asyncio
async def test_under_uvicorn_only_the_option_makes_the_pages_public(public, status):
    async with (
        node_of("loop") as node,
        under_uvicorn(web.app(node, public=public)) as http,
    ):
        answer = await http.get(http.base_url.copy_with(path="/metrics"))
        assert answer.status_code == status


@on_asyncio
async def test_an_open_page_does_not_keep_uvicorn_from_ending(monkeypatch):
    monkeypatch.setattr(web_application, "RELAYED_STREAM", 0.05)
    async with (
        node_of("loop") as node,
        under_uvicorn(mounted(web.app(node, public=True))) as http,
    ):
        async with http.stream("GET", "ui/events") as events:
            http.server.should_exit = True
            assert (await events.aread()).endswith(b"event: again\ndata: 0\n\n")


@pytest.mark.parametrize("kind", ["loop", "thread"])
@on_asyncio
async def test_the_end_of_the_node_ends_its_streams_and_fails_its_probes(kind):
    sent = []

    async def send(message):
        sent.append(message)

    scope = {"type": "http", "method": "GET", "path": "/ui/events", "headers": []}
    async with node_of(kind) as node:
        pages = web.app(node, public=True)
        stream = asyncio.create_task(pages(scope, asyncio.Future, send))
        await until(lambda: len(sent) > 1)
    await stream
    assert [m for m in sent[1:] if not m.get("more_body")] == [sent[-1]]
    async with direct(pages) as http:
        for path in ("/livez", "/readyz", "/metrics", "/ui"):
            answer = await http.get(path)
            assert (answer.status_code, answer.json()["error"]) == (
                503,
                "the node has ended",
            )


@on_asyncio
async def test_a_held_node_answers_no_probe_but_routes_of_the_program_answer():
    async def own(_):
        return PlainTextResponse(threading.current_thread().name)

    async with aio.create_cluster("web", **HERE) as node:
        pages = web.app(node, public=True)
        pages.add_route("/own", own)
        async with direct(pages) as http:
            with Gate() as gate:
                store = await node.start("store", Store, gate)
                held = asyncio.create_task(store.within(60).call(Store.hold))
                await until(gate.reached.is_set)
                probe = asyncio.create_task(http.get("/livez"))
                assert (await http.get("/own")).text == threading.current_thread().name
                assert not probe.done()
            await held
            assert (await probe).status_code == 200


@on_asyncio
async def test_without_a_node_each_request_brings_it():
    pages = web.app(public=True)
    for name in ("first", "second"):
        async with aio.create_cluster(name, **HERE) as node:

            async def with_state(scope, receive, send, node=node):
                await pages(scope | {"state": {"node": node}}, receive, send)

            async with direct(with_state) as http:
                assert (await http.get("/health")).json()["cluster"]["online"] == [name]
    async with direct(pages) as http:
        with pytest.raises(ConfigError, match="finds no node"):
            await http.get("/livez")


@on_asyncio
async def test_a_node_for_each_process_starts_at_the_first_request():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        node = blocking.process_node("lazy", port=taken.getsockname()[1], cookie=COOKIE)
        threads = set(threading.enumerate())
        http = direct(web.app(node, ui=False))
        assert set(threading.enumerate()) <= threads
        assert (await http.get("/readyz")).json()["error"] == "the node has not started"
    node.close()


async def test_a_server_on_trio_serves_a_node_in_a_thread():
    with blocking.create_cluster("web", **HERE) as node:
        async with direct(mounted(web.app(node, public=True))) as http:
            assert (await http.get("/cluster/readyz")).status_code == 200


async def check_client(http):
    for path in ("/livez", "/startupz", "/readyz"):
        assert (await http.get(path)).status_code == 200
    for path in ("/health", "/list", "/metrics", "/ui"):
        answer = await http.get(path)
        assert answer.status_code == 501
        assert "a client serves only /livez" in answer.json()["error"]


@on_asyncio
async def test_a_client_serves_probes_and_is_ready_while_it_is_connected():
    async with (
        aio.create_cluster("hub", **HERE) as hub,
        aio.create_client("web", nodes=[hub.address], cookie=COOKIE) as client,
        direct(web.app(client)) as http,
    ):
        await check_client(http)
        await hub.shutdown()
        await until(lambda: client.connected_to is None)
        assert (await http.get("/readyz")).status_code == 503
        assert (await http.get("/livez")).status_code == 200


async def test_so_does_a_client_on_trio():
    async with (
        create_cluster("hub", **HERE) as hub,
        create_client("web", nodes=[hub.address], cookie=COOKIE) as client,
        direct(web.app(client)) as http,
    ):
        await check_client(http)


def test_a_node_that_was_not_entered_is_refused():
    with pytest.raises(ConfigError, match="needs a running node or client"):
        web.app(aio.create_cluster("web", **HERE))


async def test_a_request_that_comes_as_the_node_ends_is_refused_like_a_later_one():
    async with trio.open_nursery() as closed:
        pass
    request = RunAsync(trio.lowlevel.checkpoint)
    request.on_done = lambda: None
    request.advance(closed)
    with pytest.raises(NodeDown, match="has ended"):
        request.outcome()
