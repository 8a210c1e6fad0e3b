"""Feeds end when their server shuts down without a signal, and only then."""

import asyncio
import socket
from contextlib import asynccontextmanager, closing, suppress
from importlib.metadata import version

import httpx
import hypercorn.asyncio
import pytest
import uvicorn
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route, WebSocketRoute
from wsproto import ConnectionType, WSConnection, events

from clusterkit import aio, call, feed
from clusterkit.aio import web

from .running import HERE, on_asyncio

LIMIT = 3
HYPERCORN = tuple(map(int, version("hypercorn").split(".")[:2]))


class Room(aio.Entity, kind="room"):
    @feed
    def events(self) -> str:
        return "the snapshot"

    @call
    def say(self) -> None:
        self.events.publish("news")


def run_uvicorn(app, listener):
    config = uvicorn.Config(
        app, log_config=None, lifespan="off", ws="wsproto", limit_max_requests=LIMIT
    )
    server = uvicorn.Server(config)
    return server.serve([listener]), lambda: setattr(server, "should_exit", True)


def run_hypercorn(app, listener):
    config, stop = hypercorn.Config(), asyncio.Event()
    config.bind, config.errorlog = [f"fd://{listener.detach()}"], None
    config.max_requests, config.graceful_timeout = LIMIT, 1000
    return hypercorn.asyncio.serve(app, config, shutdown_trigger=stop.wait), stop.set


def cuts_connections(run):
    """Return whether a server closes all connections as soon as it begins to shut down."""
    return run is run_hypercorn and HYPERCORN >= (0, 19)


def allowing_cuts(run):
    """Allow such a server to cut a response. `watched` still waits for each feed's end."""
    return suppress(*[httpx.TransportError] * cuts_connections(run))


@asynccontextmanager
async def watched(run, app):
    """Run a server with an open feed; yield its client, the lines, and how to stop it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        serve, stop = run(app, listener)
        serving = asyncio.create_task(serve)
        try:
            async with (
                httpx.AsyncClient(base_url=url, trust_env=False, timeout=60) as http,
                http.stream("GET", "/events") as answer,
            ):
                await until(lines := answer.aiter_lines(), "the snapshot")
                yield http, lines, stop
        finally:
            stop()
            await serving


async def until(lines, text):
    while text not in await anext(lines):
        pass


async def assert_ends(lines):
    async with asyncio.timeout(30):
        assert not [line async for line in lines if line.startswith("data")]


@pytest.mark.parametrize("run", [run_uvicorn, run_hypercorn])
@on_asyncio
async def test_each_server_of_a_loop_ends_its_own_feeds(run):
    async with aio.create_cluster("one", **HERE, entities=[Room]) as node:
        room = node.entity(Room, "a")
        routes = [
            Route("/events", lambda request: web.EventStream(room, Room.events)),
            Route("/", lambda request: Response()),
        ]
        app = Starlette(routes=routes)
        async with watched(run, app) as (_, staying, stop):
            async with watched(run, app) as (http, recycled, _):
                with allowing_cuts(run):
                    for _ in range(LIMIT):
                        await http.get("/")
                with allowing_cuts(run):
                    await assert_ends(recycled)
            await room.call(Room.say)
            await until(staying, "news")
            stop()
            with allowing_cuts(run):
                await assert_ends(staying)


async def next_event(reader, client, kind):
    while True:
        for event in client.events():
            if isinstance(event, kind):
                return event
        client.receive_data(await reader.read(4096) or None)


@pytest.mark.parametrize("run", [run_uvicorn, run_hypercorn])
@on_asyncio
async def test_a_websocket_is_told_to_come_back(run):
    async def watch(page):
        async with web.send_events(page, node.entity(Room, "a"), Room.events):
            await page.receive_text()

    app = Starlette(routes=[WebSocketRoute("/", watch)])
    client = WSConnection(ConnectionType.CLIENT)
    async with (
        aio.create_cluster("one", **HERE, entities=[Room]) as node,
        asyncio.timeout(30),
    ):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            reader, writer = await asyncio.open_connection(*listener.getsockname())
            serve, stop = run(app, listener)
            serving = asyncio.create_task(serve)
            with closing(writer):
                writer.write(client.send(events.Request("127.0.0.1", "/")))
                await next_event(reader, client, events.TextMessage)
                stop()
                closed = await next_event(reader, client, events.CloseConnection)
            await serving
    assert closed.code == (1006 if cuts_connections(run) else 1012)
