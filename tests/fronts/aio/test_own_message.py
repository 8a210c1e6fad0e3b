"""Tasks, callbacks and threads act only for the handler that began them."""

from __future__ import annotations

import asyncio
import threading
from contextlib import AsyncExitStack

import pytest
import trio

from clusterkit import GenServer, aio, call, cast


def caller_of(actor):
    try:
        return actor.caller
    except RuntimeError as error:
        return str(error)


class OnAsyncio(aio.GenServer):
    mailbox = 2
    ticks = 0

    async def read(self):
        return caller_of(self)

    @call
    async def own(self):
        found = await asyncio.gather(
            self.read(),
            asyncio.wait_for(self.read(), 30),
            asyncio.to_thread(caller_of, self),
        )
        return [caller is self.caller for caller in found]

    @call
    def begin_plainly(self):
        async def task():
            await self.go
            return caller_of(self)

        def thread():
            event.wait()
            return caller_of(self)

        self.go, callback, event = asyncio.Future(), asyncio.Future(), threading.Event()
        self.go.add_done_callback(lambda _: callback.set_result(caller_of(self)))
        self.go.add_done_callback(lambda _: event.set())
        self.late = asyncio.gather(task(), callback, asyncio.to_thread(thread))
        return self.caller.node

    @call
    async def begin(self):
        return self.begin_plainly()

    @call
    async def finish(self):
        self.go.set_result(None)
        return await self.late

    @cast
    def tick(self):
        self.ticks += 1

    @call
    def tick_plainly(self):
        for _ in range(5):
            self.ref.cast_nowait(OnAsyncio.tick)

    @call
    async def tick_together(self):
        await asyncio.gather(*(self.ref.cast(OnAsyncio.tick) for _ in range(5)))


class OnTrio(GenServer):
    async def init(self):
        self.stack, self.late, self.go = AsyncExitStack(), [], trio.Event()

    async def read(self, into):
        await self.go.wait()
        into.append(caller_of(self))
        into.append(await trio.to_thread.run_sync(caller_of, self))
        into.append(await aio.run(OnAsyncio.read, self))

    @call
    async def own(self):
        self.go.set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.read, found := [])
        return [caller is self.caller for caller in found]

    @call
    async def begin(self):
        nursery = await self.stack.enter_async_context(trio.open_nursery())
        nursery.start_soon(self.read, self.late)
        return self.caller.node

    @call
    async def finish(self):
        self.go.set()
        await self.stack.aclose()
        return self.late


def run(actor, *events):
    async def main():
        async with aio.create_cluster(
            "a", port=0, cookie="monster", actors={"x": actor}
        ) as node:
            return [await node.call("x", event) for event in events]

    return asyncio.run(main())


@pytest.mark.parametrize("cls", [OnAsyncio, OnTrio])
def test_the_parts_of_a_handler_see_its_caller(cls):
    assert run(cls, "own") == [[True] * 3]


@pytest.mark.parametrize(
    ("cls", "begin"),
    [(OnAsyncio, "begin"), (OnAsyncio, "begin_plainly"), (OnTrio, "begin")],
)
def test_what_outlives_a_handler_does_not_see_the_next_caller(cls, begin):
    node, late = run(cls, begin, "finish")
    assert node == "a"
    assert ["read self.caller in the handler" in text for text in late] == [True] * 3


@pytest.mark.parametrize("event", ["tick_plainly", "tick_together"])
def test_casts_to_oneself_pass_a_full_mailbox(event):
    run(actor := OnAsyncio(), event)
    assert actor.ticks == 5
