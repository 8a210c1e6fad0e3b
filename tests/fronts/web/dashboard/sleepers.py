"""An actor and an entity with slow handlers. A node of the previous release runs them, too."""

import asyncio  # noqa: TID251 - an actor on asyncio

import trio

from clusterkit import Entity, GenServer, aio, call, cast


class Sleeper(aio.GenServer):
    def __init__(self):
        self.done = 0

    @cast
    async def work(self, seconds):
        await asyncio.sleep(seconds)
        self.done += 1

    @call
    async def count(self):
        return self.done


class Basket(Entity):
    @cast
    async def work(self, seconds):
        await trio.sleep(seconds)


class Idler(GenServer):
    pass
