"""The actor that these tests measure and trace."""

from __future__ import annotations

import logging

import trio

from clusterkit import GenServer, Rejected, call, cast, stream


class Worker(GenServer):
    intensity = (3, 60.0)

    def __init__(self):
        self.notes = []

    @call
    def echo(self, value=None):
        if value == "no":
            raise Rejected("no")
        return value

    @call
    def run(self, function):
        return function(self)

    @call(concurrent=True)
    async def sleep(self, seconds):
        await trio.sleep(seconds)

    @cast
    async def nap(self, seconds):
        await trio.sleep(seconds)

    @cast
    def note(self, value=None):
        self.notes.append(value)

    @call
    def noted(self):
        return self.notes

    @call
    def crash(self):
        logging.getLogger("shop").warning("about to crash", extra={"order": 7})
        raise ValueError("broken")

    @cast(concurrent=True)
    async def crash_beside(self):
        async with trio.open_nursery():
            self.crash()

    @stream
    async def count(self, out, n):
        for number in range(n):
            await out.send(number)

    @call
    async def relay(self, target):
        await self.node.cast(target, "note")
        async with self.node.stream(target, "count", 3) as numbers:
            return await numbers.collect()

    async def handle_info(self, target):
        await self.node.cast(target, "note")


WORKER = {"worker": Worker}
