"""The poll of the examples under uvicorn and Hypercorn, with tabs that stay open."""

from __future__ import annotations

import json
import shutil
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
import trio
from wsproto import ConnectionType, WSConnection, events

from .servers import EXAMPLES, server


class Socket:
    """The client of a WebSocket."""

    def __init__(self, stream):
        self._stream = stream
        self._protocol = WSConnection(ConnectionType.CLIENT)

    async def send(self, event):
        await self._stream.send_all(self._protocol.send(event))

    async def next(self):
        while (event := next(self._protocol.events(), None)) is None:
            self._protocol.receive_data(await self._stream.receive_some() or None)
        return event

    async def message(self):
        return json.loads((await self.next()).data)

    async def value(self):
        return (await self.message())["value"]

    async def expect_restart(self):
        closing = await self.next()
        assert closing.code == 1012
        await self._stream.aclose()


async def read_until(stream, end):
    got = b""
    while end not in got:
        more = await stream.receive_some()
        assert more, got
        got += more
    return got


@pytest.mark.parametrize(
    "command",
    [
        "uvicorn poll:app --fd {fd}",
        "hypercorn poll:app --bind fd://{fd} --graceful-timeout 100",
        "hypercorn poll:app --bind fd://{fd} --graceful-timeout 100 --workers 0",
    ],
)
async def test_tabs_follow_a_poll_and_do_not_hold_a_shutdown(command, tmp_path):
    shutil.copy(EXAMPLES / "poll.py", tmp_path)
    no_hub = SimpleNamespace(address="")
    async with AsyncExitStack() as stack, trio.open_nursery() as nursery:
        async with server(no_hub, *command.split(), folder=tmp_path) as client:
            address = "127.0.0.1", client.base_url.port
            tab, stream = [
                await stack.enter_async_context(await trio.open_tcp_stream(*address))
                for _ in range(2)
            ]
            await tab.send_all(b"GET /polls/a/results HTTP/1.1\r\nHost: here\r\n\r\n")
            await read_until(tab, b'"snapshot":true,"value":{"votes":{}}}\n\n')
            socket = Socket(stream)
            await socket.send(events.Request("here", "/polls/a/socket"))
            assert isinstance(await socket.next(), events.AcceptConnection)
            assert await socket.value() == {"votes": {}}

            for _ in range(2):
                once = {"Idempotency-Key": "1"}
                voted = await client.post("/polls/a/votes/soup", headers=once)
                assert voted.json() == 1
            assert await socket.value() == {"choice": "soup"}
            await socket.send(events.TextMessage('{"id": "2", "choice": "rice"}'))
            both = await socket.message() | await socket.message()  # in either order
            assert both["value"] == {"choice": "rice"}
            assert (both["answer_to"], both["refusal"]) == ("2", None)
            assert (await read_until(tab, b"rice")).count(b"soup") == 1
            nursery.start_soon(socket.expect_restart)
        await read_until(tab, b"0\r\n\r\n")  # the response is complete
