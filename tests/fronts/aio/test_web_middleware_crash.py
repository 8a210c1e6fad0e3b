"""A browser learns of a middleware's crash as of any other crash."""

import pytest
from fastapi import FastAPI, WebSocket

from clusterkit import Middleware
from clusterkit.aio import web
from clusterkit.errors import RemoteFault

from .asgi import serving
from .boards import Board, TheBoard
from .running import HERE, on_asyncio


def crash(self, message):
    raise ConnectionError("hunter2")


@pytest.mark.parametrize("side", ["incoming", "outgoing"])
@on_asyncio
async def test_its_text_stays_on_the_server_and_an_event_source_comes_back(side):
    broken = type("Broken", (Middleware,), {side: crash})()
    lifespan = web.lifespan("boards", **HERE, entities=[Board], middleware=[broken])
    app = FastAPI(lifespan=lifespan, exception_handlers=web.ERRORS)

    @app.get("/{key}/who")
    async def who(board: TheBoard) -> list[str]:
        return await board.call(Board.who)

    @app.get("/{key}")
    async def events(board: TheBoard) -> web.EventStream:
        return web.EventStream(board, Board.events)

    @app.websocket("/{key}")
    async def live(socket: WebSocket, board: TheBoard):
        async with web.send_events(socket, board, Board.events):
            pass

    async with serving(app) as site:
        for path in ("/a/who", "/a"):
            answer = await site.http.get(path)
            assert (answer.status_code, "hunter2" in answer.text) == (500, False)
        old = site.open("/a", last="1-1")
        await old.view
        assert (old.sent[0]["status"], old.body) == (200, b"retry: 1000\n\n")
        tab = site.connect("/a")
        with pytest.raises(RemoteFault if side == "incoming" else ConnectionError):
            await tab.view
        assert "hunter2" not in repr(tab.sent)
