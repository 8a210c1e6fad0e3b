"""The entity of the tests of reminders, and a simulated cluster that hosts it."""

from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

import trio

from clusterkit import Entity, Reminder, call
from clusterkit.testing import simulated

STORE = "app.db"
LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)
once = simulated(seeds=[0])


class Rung(NamedTuple):
    key: str
    node: str
    time: float
    reminder: Reminder


class Deaf(Entity):
    @call
    async def set(self, name="r", **times):
        await self.remind(name, **times)


class Alarm(Deaf):
    idle = 2

    def __init__(self, world):
        self.world = world
        self.count = 0

    def dump(self):
        return self.count

    def load(self, value):
        self.count = value

    async def init(self):
        if self.world.init:
            await self.world.init(self)

    async def handle_reminder(self, reminder):
        rung = Rung(self.key, self.node.name, trio.current_time(), reminder)
        self.world.rung.append(rung)
        self.count += 1
        if self.world.hook:
            await self.world.hook(self)

    @call
    async def change(self, pause=0, **times):
        await trio.sleep(pause)
        await (self.remind("r", **times) if times else self.cancel_reminder("r"))

    @call
    async def listed(self):
        return await self.list_reminders()

    @call
    async def names(self):
        return [reminder.name for reminder in await self.list_reminders()]


class World:
    """Hosts of alarms, and the reminders that they got."""

    def __init__(self, hook=None, init=None):
        self.hook, self.init, self.rung = hook, init, []
        self.kinds = {"alarm": partial(Alarm, self)}

    async def start(self, sim, names="a", **options):
        self.sim, self.store = sim, sim.store(STORE)
        for name in names:
            seeds = [node.address for node in sim.nodes.values()]
            await sim.start(
                name, seeds=seeds, entities=self.kinds, store=STORE, **options
            )
        await sim.converged()
        return self

    def call(self, event, *args, key="k", **kwargs):
        node = next(iter(self.sim.nodes.values()))
        return node.call(f"alarm/{key}", event, *args, timeout=60, **kwargs)

    def insert(self, ids, due=0):
        for key, name in ids:
            self.store.execute(
                "insert into ck_reminder values ('alarm', :k, :n, :due, 0, 0, :due)",
                k=str(key),
                n=str(name),
                due=due,
            )

    async def all_handled(self, seconds=200):
        with trio.fail_after(seconds):
            # The key of a mark ends with a line feed.
            query = (
                "select 1 from ck_reminder where substr(key, -1) <> char(10) limit 1"
            )
            while self.store.execute(query):
                await trio.sleep(0.25)


def sleeping(seconds):
    async def hook(_):
        await trio.sleep(seconds)

    return hook


def logged(caplog, event):
    return [r.fields for r in caplog.records if getattr(r, "event", None) == event]
