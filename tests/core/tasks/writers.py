"""Actors whose tasks take a while, and that tell a list what happens to them."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial

import trio

from clusterkit import DurableEntity, Entity, GenServer, call, cast, stream, task
from tests.entities.carts import hosts as hosts_of

GRACE = 6.0


class Writing:
    def __init__(self, story):
        self.story = story

    @call
    async def begin(self, seconds, key="", after=0):
        await trio.sleep(after)
        await self.write[key].start(seconds)

    @call
    async def begin_briefly(self, seconds):
        await self.scribble.start(seconds)

    @call
    def where(self):
        return self.node.name

    @call
    def get(self):
        return self.lines

    @call
    def add(self, line):
        self.lines.append(line)

    @cast
    def put(self, line):
        self.lines.append(line)

    @call
    def crash(self):
        raise ValueError("broken")

    @task(grace=GRACE)
    async def write(self, run, seconds):
        await self._work(seconds)

    @write.ended
    def written(self, run):
        self.lines.append(run.outcome)

    @task
    async def scribble(self, run, seconds):
        await self._work(seconds)

    async def _work(self, seconds):
        self.story.append(f"began on {self.node.name}")
        try:
            await trio.sleep(seconds)
        except trio.Cancelled:
            self.story.append(f"cut on {self.node.name}")
            raise
        self.story.append(f"done on {self.node.name}")


class Named(Writing, GenServer):
    async def init(self):
        self.lines = []


class Plain(Writing, Entity):
    lines = None

    async def init(self):
        self.lines = self.lines or []

    def dump(self):
        return self.lines

    def load(self, value):
        self.lines = value

    async def handle_reminder(self, reminder):
        self.lines.append(reminder.name)

    @stream
    async def read(self, out):
        await out.send(self.node.name)


@dataclass
class Text:
    lines: list[str | int] = field(default_factory=list)


class Durable(Writing, DurableEntity[Text]):
    @property
    def lines(self):
        return self.state.lines

    @call
    async def remind_in(self, seconds):
        await self.remind("reminded", after=seconds)

    async def handle_reminder(self, reminder):
        self.lines.append(reminder.name)


async def hosts(sim, names, cls, **options):
    """Start hosts of the kind `cart`; return the story, a node without it, and them."""
    story = []
    if cls is Durable:
        options["store"] = "app.db"
    return story, *await hosts_of(sim, names, partial(cls, story), **options)
