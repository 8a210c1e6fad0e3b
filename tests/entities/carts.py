"""The entity of most tests, and a cluster that hosts it."""

from __future__ import annotations

from itertools import count

import trio

from clusterkit import Entity, call, cast, later, stream
from tests.sim.rings import form


class Cart(Entity):
    def __init__(self, ends=None):
        self.items = []
        self.ends = [] if ends is None else ends

    def dump(self):
        return self.items or None

    def load(self, value):
        self.items = value

    async def terminate(self, reason):
        self.ends.append((self.key, reason))

    @call
    async def add(self, item, seconds=0):
        if seconds:
            await trio.sleep(seconds)
        self.items.append(item)
        return self.items

    @call
    async def buy(self, item):
        self.items.append(item)
        await self.save()
        return self.items

    @cast
    async def put(self, item):
        self.items.append(item)

    @call
    async def get(self):
        return self.items

    @call
    async def where(self):
        return self.node.name

    @call
    async def me(self):
        return self.key, self.ref

    @call
    async def crash(self):
        raise ValueError("broken")

    @call
    async def never(self):
        return later()


class Streaming(Cart):
    @stream
    async def watch(self, out):
        await out.send(self.items)
        await trio.sleep_forever()


def cart(node, key="k"):
    return node.ref(Cart, "cart", key=key)


def key_at(node, owner):
    """Return a key that belongs to a host."""
    keys = (f"k{n}" for n in count())
    return next(key for key in keys if node.owner(key, kind="cart").id == owner)


def counts(node):
    return node.statistics().entities[0]


async def hosts(sim, names, cls=Cart, **options):
    """Start settled hosts; return a node that hosts nothing, and them."""
    nodes = await form(sim, names, entities={"cart": cls}, **options)
    web = await sim.start("web", seeds=[nodes[0].address])
    await trio.sleep(1.5)
    return web, *nodes


async def each(keys, function, at_once=200):
    """Await a function for all keys, many at a time; return the results by key."""
    left, results = iter(keys), {}

    async def work():
        for key in left:
            results[key] = await function(key)

    async with trio.open_nursery() as nursery:
        for _ in range(at_once):
            nursery.start_soon(work)
    return results
