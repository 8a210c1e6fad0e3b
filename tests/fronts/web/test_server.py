"""`web.serve`: binding, graceful shutdown and logging."""

from __future__ import annotations

import logging
from contextlib import asynccontextmanager
from functools import partial

import httpx
import pytest
import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.websockets import WebSocket
from trio.testing import wait_all_tasks_blocked
from wsproto import ConnectionType, WSConnection, events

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
            serve = partial(web.serve, application, "127.0.0.1:0", grace=1000)
            url = await serving.start(serve)
            asking.start_soon(ask, url)
            await begun.wait()
            asking.start_soon(later, goes_on)
            serving.cancel_scope.cancel()
        assert (got, marks) == (["done"], ["up", "down"])


async def later(event):
    """Set an event once a server that does not wait would have cut its requests."""
    await wait_all_tasks_blocked()
    event.set()


def with_lifespan(kind, application, marks):
    """Return an application with such a lifespan, which leaves requests to `application`."""

    async def whole(scope, receive, send):
        if scope["type"] != "lifespan":
            await application(scope, receive, send)
            marks.append("request")
        elif kind == "raises":
            raise ValueError("only requests are served")
        elif kind == "only starts":
            await receive()
            await send({"type": "lifespan.startup.complete"})
        elif kind == "answers":
            for _ in "startup", "shutdown":
                marks.append(step := (await receive())["type"])
                await send({"type": f"{step}.complete"})

    return whole


@pytest.mark.parametrize("lifespan", ["answers", "raises", "returns", "only starts"])
async def test_a_request_finishes_with_or_without_a_lifespan(lifespan, caplog):
    marks, begun, goes_on = [], trio.Event(), trio.Event()

    async def echo(scope, receive, send):
        body = await Request(scope, receive).body()
        begun.set()
        await goes_on.wait()
        await Response(body)(scope, receive, send)

    async def ask(url):
        async with httpx.AsyncClient(timeout=60) as client:
            assert (await client.post(url, content=b"paid")).text == "paid"

    serve = partial(web.serve, with_lifespan(lifespan, echo, marks), grace=1000)
    async with trio.open_nursery() as asking, trio.open_nursery() as serving:
        asking.start_soon(ask, await serving.start(serve, "127.0.0.1:0"))
        await begun.wait()
        asking.start_soon(later, goes_on)
        serving.cancel_scope.cancel()
    whole = ["lifespan.startup", "request", "lifespan.shutdown"]
    assert marks == (whole if lifespan == "answers" else ["request"])
    assert ("only requests are served" in caplog.text) == (lifespan == "raises")


async def test_a_websocket_goes_on_after_a_cancellation():
    marks, begun, goes_on = [], trio.Event(), trio.Event()

    async def echo(scope, receive, send):
        await (socket := WebSocket(scope, receive, send)).accept()
        await socket.send_text(await socket.receive_text())
        await socket.close()

    async def talk(url):
        page = WSConnection(ConnectionType.CLIENT)
        async with await trio.open_tcp_stream("127.0.0.1", httpx.URL(url).port) as tcp:
            await tcp.send_all(page.send(events.Request("127.0.0.1", "/")))
            seen = []
            async for data in tcp:
                page.receive_data(data)
                seen += page.events()
                if seen and not begun.is_set():
                    begun.set()
                    await goes_on.wait()
                    await tcp.send_all(page.send(events.TextMessage("late")))
        assert (seen[1].data, seen[2].code) == ("late", 1000)

    serve = partial(web.serve, with_lifespan("answers", echo, marks), grace=1000)
    async with trio.open_nursery() as asking, trio.open_nursery() as serving:
        asking.start_soon(talk, await serving.start(serve, "127.0.0.1:0"))
        await begun.wait()
        asking.start_soon(later, goes_on)
        serving.cancel_scope.cancel()
    assert marks == ["lifespan.startup", "request", "lifespan.shutdown"]


@pytest.mark.parametrize("lifespan", ["answers", "raises"])
async def test_an_endless_stream_lasts_for_the_grace_period(lifespan):
    begun, cut_at = trio.Event(), []

    async def endless(scope, receive, send):
        await send({"type": "http.response.start", "status": 200})
        begun.set()
        try:
            while True:
                await send(
                    {"type": "http.response.body", "body": b".", "more_body": True}
                )
                await trio.sleep(0.01)
        finally:
            cut_at.append(trio.current_time())

    async def read(url):
        async with httpx.AsyncClient(timeout=60) as client:
            with pytest.raises(httpx.TransportError):
                await client.get(url)

    serve = partial(web.serve, with_lifespan(lifespan, endless, []), grace=0.2)
    async with trio.open_nursery() as asking, trio.open_nursery() as serving:
        asking.start_soon(read, await serving.start(serve, "127.0.0.1:0"))
        await begun.wait()
        earliest = trio.current_time() + 0.2
        serving.cancel_scope.cancel()
    assert cut_at[0] >= earliest


async def test_a_failing_lifespan_fails_the_start():
    from starlette.applications import Starlette

    def life(_):
        raise ValueError("an invented error")

    application = Starlette(lifespan=life)
    with pytest.raises(ExceptionGroup) as caught:
        await web.serve(application, "127.0.0.1:0")
    assert caught.group_contains(Exception, match="an invented error")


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
