"""An entity that notes the posts that it gets, and simulated hosts for it."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
import trio

from clusterkit import DurableEntity, call, cast, create_client
from clusterkit.durable.posts.post import SET_ASIDE
from clusterkit.errors import EncodeError, Rejected
from clusterkit.testing import simulated
from tests.sim.rings import form

once = simulated(seeds=[0])
STORE = "app.db"


@dataclass
class Lines:
    items: list = field(default_factory=list)


class World:
    """What the handlers see and do outside of their state."""

    runs: list
    errors: dict
    hook = None


@pytest.fixture(autouse=True)
def _world():
    World.runs, World.errors, World.hook = [], {}, None


class Log(DurableEntity[Lines], kind="log"):
    @call
    async def add(self, item, seconds=0):
        World.runs.append((item, trio.current_time(), self.message_id))
        self.state.items.append(item)
        if seconds:
            await trio.sleep(seconds)
        if isinstance(item, str) and item in World.errors:
            raise World.errors[item]
        if item == "poison":
            World.hook(self.node.name)
            await trio.sleep(60)

    @cast
    def note(self, item):
        self.state.items.append(item)

    @call
    async def send(self, to, items, seconds=0, *, refuses=False):
        for item in items:
            await self.node.entity(Log, to).post(Log.add, item, seconds)
        if refuses:
            raise Rejected("no")

    @call
    async def send_to_all(self, keys):
        for key in keys:
            await self.node.entity(Log, key).post(Log.add, key)

    @call
    async def send_to_archive(self):
        await self.node.entity(Archive, "x").post(Archive.add, 1)

    @call
    async def send_and_change(self, to):
        item = [1]
        await self.node.entity(Log, to).post(Log.add, item)
        item.append(2)

    @call
    async def send_a_function(self, to):
        try:
            await self.node.entity(Log, to).post(Log.add, print)
        except EncodeError as error:
            return str(error)

    @call
    def items(self):
        return self.state.items


class Archive(Log, kind="archive"):
    pass


async def start(sim, names="a", cls=Log, **options):
    nodes = await form(sim, names, entities=[cls], store=STORE, **options)
    await trio.sleep(1.5)
    return nodes


def rows(sim, columns="tries"):
    return sim.store(STORE).execute(f"select {columns} from ck_post order by id")


def tries_of(item):
    return [time for what, time, _ in World.runs if what == item]


async def items(node, key="to"):
    return await node.entity(Log, key).call(Log.items)


async def soon(condition, seconds):
    with trio.fail_after(seconds):
        while not condition():
            await trio.sleep(seconds / 60)


async def drained(sim, seconds=60):
    await soon(lambda: {*rows(sim, "due")} <= {(SET_ASIDE,)}, seconds)


def client_of(sim, node, **options):
    options |= {"cookie": "simulated", "platform": sim.platform("app")}
    return create_client("app", nodes=[node.address], **options)
