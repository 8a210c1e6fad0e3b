"""Actors with the feed `lines`, and a process that follows a host item by item."""

from __future__ import annotations

from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from math import inf

import trio

from clusterkit import (
    DurableEntity,
    Entity,
    GenServer,
    Rejected,
    WatchersChanged,
    call,
    cast,
    feed,
    task,
)
from clusterkit.names import FEEDS
from clusterkit.wire import feeds as items
from clusterkit.wire.stream_values import decode_value

STORE = "app.db"


class Board:
    """Its snapshot is the list of its lines, and an event is a further line."""

    idle = 10

    @feed
    def lines(self):
        if "closed" in self.kept:
            raise Rejected("closed")
        if "broken" in self.kept:
            raise ValueError("broken")
        return [*self.kept]

    @feed
    def present(self):
        return sorted(self.lines.watchers)

    def add(self, line):
        self.kept.append(line)
        self.lines.publish(line)

    async def confirm(self):
        pass

    @call
    def say(self, *lines):
        for line in lines:
            self.add(line)

    @cast
    def mention(self, line):
        self.add(line)
        if line == "crash":
            raise ValueError(line)

    @call
    async def pay(self, line, seconds=0, then=None):
        self.add(line)
        await trio.sleep(seconds)
        if then == "exit":
            self.exit()
        elif then is not None:
            raise Rejected(then) if then == "reject" else ValueError(then)
        await self.confirm()

    @call
    async def wait(self, seconds):
        await trio.sleep(seconds)

    @call
    async def begin(self, line, after, in_turn=None):
        await self.note.start(line, after, in_turn)

    @task
    async def note(self, run, line, after, in_turn):
        await trio.sleep(after)
        if in_turn is None:
            self.lines.publish(line)
            return
        async with run.turn():
            await self.pay(line, 1, in_turn or None)

    def handle_info(self, message):
        if isinstance(message, WatchersChanged):
            self.present.publish([sorted(message.came), sorted(message.went)])


class Named(Board, GenServer):
    def __init__(self):
        self.kept = []

    @call(concurrent=True)
    async def beside(self, line, seconds):
        await trio.sleep(0.1)
        await self.pay(line, seconds)


class Plain(Board, Entity, kind="cart"):
    def __init__(self):
        self.kept = []

    def dump(self):
        return self.kept

    def load(self, value):
        self.kept = value

    async def confirm(self):
        await self.save()


@dataclass
class Lines:
    lines: list[str] = field(default_factory=list)


class Durable(Board, DurableEntity[Lines], kind="cart"):
    @property
    def kept(self):
        return self.state.lines

    @call
    def remove(self):
        self.delete()


async def board(sim, cls, **options):
    """Start the node `a`; return it and a reference to a board there."""
    if issubclass(cls, Entity):
        node = await sim.start("a", entities=[cls], store=STORE, **options)
        return node, node.entity(cls, "k")
    node = await sim.start("a", **options)
    return node, await node.start("board", cls)


async def seen(updates, seconds=0.25):
    """Return the values that arrive within some time; a snapshot is a list."""
    found = []
    with trio.move_on_after(seconds):
        async for update in updates:
            found.append(update.value)
    return found


class Line:
    """The stream `follow`, which is read only on request."""

    def __init__(self, node, stream):
        self.stream, self.codec = stream, node.kernel.codec

    async def send(self, *sent):
        await self.stream.send([items.as_list(item) for item in sent])

    async def read(self, seconds=0.25):
        found = []
        with trio.move_on_after(seconds):
            async for message in self.stream:
                found += map(items.read_to_watcher, message)
        return found

    def values(self, item):
        if isinstance(item, items.FeedSnapshot):
            return decode_value(self.codec, item.data)
        return [decode_value(self.codec, data) for data in item.data]


@asynccontextmanager
async def line_to(host, node):
    opened = node._runtime.stream(host, FEEDS, items.FOLLOW, (), {}, inf)
    async with opened as stream:
        yield Line(node, stream)
