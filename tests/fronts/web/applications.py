"""Small FastAPI applications for the tests, on trio and on asyncio."""

import asyncio
import os
from contextlib import asynccontextmanager

import trio
from fastapi import FastAPI, Request

from clusterkit import GenServer, aio, call, create_cluster

HUB = os.environ.get("HUB", "hub@h:1")
OPTIONS = {"port": 0, "rfactor": 1, "seeds": [HUB]}


class Desk(GenServer):
    """Lets a test see which calls are open."""

    def __init__(self):
        self.waiting = 0

    @call(concurrent=True)
    async def wait(self):
        self.waiting += 1
        try:
            await trio.sleep_forever()
        finally:
            self.waiting -= 1

    @call
    async def seen(self):
        return self.waiting


@asynccontextmanager
async def trio_lifespan(app):
    async with create_cluster(f"web-{os.getpid()}", **OPTIONS) as app.state.node:
        yield


on_trio = FastAPI(lifespan=trio_lifespan)


@on_trio.get("/")
async def members():
    return len(on_trio.state.node.members.alive())


@asynccontextmanager
async def lifespan(app):
    async with aio.create_cluster("web-{pid}", **OPTIONS) as app.state.node:
        yield


patient = FastAPI(lifespan=lifespan)


async def while_connected(request, answer):
    """Await an answer, unless the client goes."""
    task = asyncio.ensure_future(answer)
    while not task.done():
        await asyncio.wait({task}, timeout=0.1)
        if await request.is_disconnected():
            task.cancel()
    return await task


@patient.get("/wait")
async def wait(request: Request):
    return await while_connected(request, patient.state.node.call("desk@hub", "wait"))


@patient.get("/in-a-thread")
def in_a_thread():
    return patient.state.node.blocking.call("desk@hub", "seen")
