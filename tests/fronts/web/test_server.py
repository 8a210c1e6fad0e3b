"""`web.serve`: binding, graceful shutdown and logging."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager
from functools import partial

import httpx
import pytest
import trio

from clusterkit import web
from clusterkit.errors import ConfigError
from tests.fronts.web.operators import served
from tests.integration.nodes import running
from tests.waiting import until

pytestmark = pytest.mark.usefixtures("few_cas")


@asynccontextmanager
async def outer(marks, begun, goes_on):
    """Yield an application with a slow route and a `lifespan` handler.

    Args:
        marks: Gets "up" and "down" from the handler.
        begun: Set when the slow route is called.
        goes_on: The slow route waits for it.
    """
    from starlette.applications import Starlette
    from starlette.responses import PlainTextResponse
    from starlette.routing import Mount, Route

    async def slow(_):
        begun.set()
        await goes_on.wait()
        return PlainTextResponse("done")

    @asynccontextmanager
    async def life(_):
        marks.append("up")
        yield
        await trio.lowlevel.checkpoint()
        marks.append("down")

    async with running("a") as a:
        routes = [Route("/slow", slow), Mount("/cluster", web.app(a))]
        yield Starlette(routes=routes, lifespan=life)


async def test_requests_in_progress_finish_after_a_cancellation():
    marks, begun, goes_on, got = [], trio.Event(), trio.Event(), []

    async def ask(url):
        async with httpx.AsyncClient(base_url=url) as client:
            got.append((await client.get("/slow")).text)

    async with outer(marks, begun, goes_on) as application:
        async with trio.open_nursery() as asking, trio.open_nursery() as serving:
            url = await serving.start(web.serve, application, "127.0.0.1:0")
            asking.start_soon(ask, url)
            await begun.wait()
            serving.cancel_scope.cancel()
            goes_on.set()
        assert (got, marks) == (["done"], ["up", "down"])


@pytest.mark.parametrize(("grace", "ended"), [(0.5, ["up", "down"]), (0, ["up"])])
async def test_requests_are_cut_off_after_the_grace_period(grace, ended):
    marks, begun = [], trio.Event()

    async def ask(url):
        async with httpx.AsyncClient(base_url=url) as client:
            with pytest.raises(httpx.HTTPError):
                await client.get("/slow")

    async with outer(marks, begun, trio.Event()) as application:
        async with trio.open_nursery() as asking, trio.open_nursery() as serving:
            serve = partial(web.serve, application, "127.0.0.1:0", grace=grace)
            url = await serving.start(serve)
            asking.start_soon(ask, url)
            await begun.wait()
            serving.cancel_scope.cancel()
        assert marks == ended


@pytest.mark.parametrize("grace", [0, 0.2])
async def test_a_client_that_stops_reading_does_not_hold_up_the_shutdown(grace):
    from starlette.applications import Starlette
    from starlette.responses import Response
    from starlette.routing import Route

    application = Starlette(routes=[Route("/", Response(bytes(32 << 20)))])
    async with trio.open_nursery() as nursery:
        url = await nursery.start(
            partial(web.serve, application, "127.0.0.1:0", grace=grace)
        )
        client = await trio.open_tcp_stream("127.0.0.1", httpx.URL(url).port)
        await client.send_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
        while b"\0" not in await client.receive_some():
            pass
        nursery.cancel_scope.cancel()
    await client.aclose()


@pytest.mark.parametrize("grace", [-1, float("nan"), "2"])
async def test_an_invalid_grace_period_is_refused(grace):
    async with running("a") as a:
        with pytest.raises(ConfigError, match="number of seconds"):
            await web.serve(web.app(a), "127.0.0.1:0", grace=grace)


async def test_the_url_is_logged(caplog):
    with caplog.at_level(logging.INFO):
        async with running("a") as a, served(a) as client:
            url = str(client.base_url)
    lines = [r.getMessage() for r in caplog.records if "web" in r.name]
    assert lines == [f"http_serving url={url}"]


async def test_a_hanging_start_can_be_cancelled():
    from starlette.applications import Starlette

    hangs = trio.Event()

    @asynccontextmanager
    async def life(_):
        hangs.set()
        await trio.sleep_forever()
        yield

    async with trio.open_nursery() as nursery:
        nursery.start_soon(web.serve, Starlette(lifespan=life), "127.0.0.1:0")
        await hangs.wait()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    "bind",
    [
        "127.0.0.1",
        ":0",
        "::1:0",
        "[::1:0",
        "h:80:0",
        "h:-1",
        "h:\uff10",
        "h:99999",
        "a b:0",
    ],
)
async def test_an_invalid_address_is_refused(bind):
    async with running("a") as a:
        with pytest.raises(ConfigError):
            await web.serve(web.app(a), bind)


async def test_the_server_survives_cancelled_requests():
    async with running("a") as a, served(a) as client:
        for _ in range(20):
            with trio.move_on_after(0) as scope:
                await client.get("/health")
            assert scope.cancelled_caught
        await until(lambda: a.is_ready)
        assert (await client.get("/health")).status_code == 200


async def test_an_address_in_use_is_an_error():
    async with running("a") as a, trio.open_nursery() as nursery:
        url = await nursery.start(web.serve, web.app(a), "127.0.0.1:0")
        with pytest.raises(OSError, match="in use"):
            await web.serve(web.app(a), url.removeprefix("http://"))
        nursery.cancel_scope.cancel()
