"""A chat in the browser, with FastAPI in any number of worker processes.

cluster-cli run hub --port 7022 --actor room=chat:Room
uvicorn chat:app --workers 2 --timeout-graceful-shutdown 3
"""

from __future__ import annotations

import asyncio
import json
import os
from collections import deque
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from fastapi import FastAPI
from fastapi.responses import FileResponse, StreamingResponse

from clusterkit import ChannelMessage, GenServer, aio, call

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

HUB = os.environ.get("HUB", "hub@127.0.0.1:7022")


class Room(GenServer):
    """Numbers the lines, and sends the latest to all workers, also to later ones."""

    def __init__(self) -> None:
        self.lines = deque([(0, "Welcome")], maxlen=20)

    @call
    async def say(self, text: str) -> None:
        self.lines.append((self.lines[-1][0] + 1, text))
        await self.node.channels.send("chat", list(self.lines), keep=True)


latest: list[tuple[int, str]] = []
changed = asyncio.Event()


async def update(message: ChannelMessage) -> None:
    latest[:] = message.value
    changed.set()  # wakes all that wait now
    changed.clear()


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with aio.create_client("web-{host}-{pid}", nodes=[HUB]) as client:
        await client.channels.join("chat", update, kept=True)
        app.state.client, app.state.room = client, client.ref(Room, "room", at=HUB)
        yield


app = FastAPI(lifespan=lifespan)
app.get("/")(lambda: FileResponse("chat.html"))


@app.post("/say")
async def say(text: str) -> None:
    await app.state.room.call(Room.say, text)


@app.get("/lines")
async def lines() -> StreamingResponse:
    async def events() -> AsyncIterator[str]:
        yield f": from {app.state.client.name}\n\n"
        last = -1
        while True:
            newer = [line for line in latest if line[0] > last]
            for number, text in newer:
                last = number
                yield f"data: {json.dumps(text)}\n\n"
            if not newer:
                await changed.wait()

    return StreamingResponse(events(), media_type="text/event-stream")
